// A table that users can sort by any column.

import { element, find, number, patch } from './dom.mjs';

/** @typedef {import('./dom.mjs').Child} Child */

/**
 * @template Row
 * @typedef {[sortKey: (row: Row) => string | number | null, draw?: (row: Row) => Child]} Column
 */

/** Drawing a thousand rows every second would make the page sluggish. */
const FIRST_ROWS = 100;

/** Sorts numerically, so that 10.0.0.9 comes before 10.0.0.10. */
const { compare } = new Intl.Collator(undefined, { numeric: true });

/** @template {{ level?: string }} Row */
export class Table {
    #columns;
    #table;
    /** @type {Row[]} */
    #rows = [];
    #emptyText = 'None so far.';
    #limit = FIRST_ROWS;
    /** The chosen column. Without one, the rows keep the order that they came in. */
    #title = '';
    #isReversed = false;

    constructor(
        /** @type {string} */ selector,
        /** @type {Record<string, Column<Row>>} */ columns,
    ) {
        this.#columns = columns;
        this.#table = find(selector);
        this.#table.addEventListener('click', ({ target }) => {
            if (target instanceof HTMLButtonElement) {
                if (target.value) {
                    this.#sortBy(target.value);
                } else {
                    this.#showAll();
                }
            }
        });
    }

    scrollToTop() {
        this.#table.parentElement?.scrollTo({ top: 0 });
    }

    draw(rows = this.#rows, emptyText = this.#emptyText) {
        const columns = Object.entries(this.#columns);
        const sorted = [...rows];
        const direction = this.#sort(sorted);
        const head = columns.map(([title]) =>
            Object.assign(element('th', '', button(title, title)), {
                ariaSort: title === this.#title ? direction : null,
            }),
        );
        // Narrow screens don't line the cells up, so they show a label in each one.
        const body = sorted
            .slice(0, this.#limit)
            .map(row =>
                element(
                    'tr',
                    row.level,
                    ...columns.map(([title, [sortKey, draw = sortKey]]) =>
                        element('td', '', element('span', 'label', title), text(draw(row))),
                    ),
                ),
            );
        const caption = [
            ...(rows.length === 0 ? [emptyText] : []),
            ...(rows.length > body.length ? [button(`Show all ${number(rows.length)}`, '')] : []),
        ];

        body[FIRST_ROWS]?.setAttribute('tabindex', '-1');
        this.#emptyText = emptyText;
        this.#rows = rows;
        patch(this.#table, [
            element('caption', '', ...caption),
            element('thead', '', element('tr', '', ...head)),
            element('tbody', '', ...body),
        ]);
    }

    /** A column's second click reverses it, and the third restores the original order. */
    #sortBy(/** @type {string} */ title) {
        const isSame = title === this.#title;

        this.#title = isSame && this.#isReversed ? '' : title;
        this.#isReversed = isSame && !this.#isReversed;
        this.draw();
        this.scrollToTop();
    }

    /** The button disappears, so the focus moves to the first row that it has revealed. */
    #showAll() {
        this.#limit = Infinity;
        this.draw();
        const row = /** @type {HTMLElement} */ (this.#table.querySelector('tr[tabindex]'));

        row.focus({ preventScroll: true });
        row.scrollIntoView({ block: 'nearest' });
    }

    /** Sorts in place, with text ascending or numbers descending at first. Returns the direction. */
    #sort(/** @type {Row[]} */ rows) {
        const [sortKey] = this.#columns[this.#title] ?? [() => null];
        const isText = rows.some(row => typeof sortKey(row) === 'string');
        const sign = isText === this.#isReversed ? -1 : 1;

        rows.sort((a, b) => {
            const [x, y] = [sortKey(a) ?? -1, sortKey(b) ?? -1];

            return sign * (isText ? compare(String(x), String(y)) : Number(x) - Number(y));
        });
        return sign > 0 ? 'ascending' : 'descending';
    }
}

const text = (/** @type {Child | number | null} */ value) =>
    value === null || typeof value === 'number' ? number(value) : value;

const button = (/** @type {string} */ label, /** @type {string} */ value) =>
    Object.assign(element('button', '', label), { value });
