// A table that users can sort by any column, and filter by name.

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
const filter = /** @type {HTMLInputElement} */ (find('#filter'));
const fold = (/** @type {string} */ text) => text.normalize().toLowerCase();

/** @template {{ label: string, level?: string }} Row - the filter applies to `label` */
export class Table {
    #columns;
    #table;
    /** @type {Row[]} */
    #rows = [];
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
        filter.addEventListener('input', () => this.draw());
        this.#table.addEventListener('click', ({ target }) => {
            if (target instanceof HTMLButtonElement) {
                this.#choose(target.value);
                this.draw();
            }
        });
    }

    draw(rows = this.#rows) {
        const columns = Object.entries(this.#columns);
        const wanted = fold(filter.value.trim());
        const matches = rows.filter(({ label }) => fold(label).includes(wanted));
        const direction = this.#sort(matches);
        const head = columns.map(([title]) =>
            Object.assign(element('th', '', button(title, title)), {
                ariaSort: title === this.#title ? direction : null,
            }),
        );
        // Narrow screens don't line the cells up, so they show a label in each one.
        const body = matches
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
        const empty = rows.length > 0 ? 'Nothing matches the filter.' : 'None so far.';
        const caption = [
            ...(matches.length === 0 ? [empty] : []),
            ...(matches.length > body.length
                ? [button(`Show all ${number(matches.length)}`, '')]
                : []),
        ];

        this.#rows = rows;
        patch(this.#table, [
            element('caption', '', ...caption),
            element('thead', '', element('tr', '', ...head)),
            element('tbody', '', ...body),
        ]);
    }

    /** A column's second click reverses it, and the third restores the original order. */
    #choose(/** @type {string} */ title) {
        const isSame = title === this.#title;

        if (title === '') {
            this.#limit = Infinity;
        } else {
            this.#title = isSame && this.#isReversed ? '' : title;
            this.#isReversed = isSame && !this.#isReversed;
        }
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
