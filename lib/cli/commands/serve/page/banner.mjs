// Shows the fleet's state: in the tab's title, in the bar that stays in view, and in the banner.

import { clock, element, find, number, patch } from './dom.mjs';

/** @typedef {import('../../../fleet/types.js').Dashboard} Dashboard */
/** @typedef {Partial<Dashboard['problems'][0]> & { message: string }} Entry */

const TITLE = document.title;
const banner = find('#problems');

/** Each line's entries, keyed by its ID. @type {Map<string, Entry[]>} */
let kinds = new Map();

// Lists are only filled in while they're open.
banner.addEventListener('toggle', () => kinds.size > 0 && drawLines(problemLines()), true);
// Selecting a command as it gets the focus lets the keyboard copy it.
banner.addEventListener('focusin', ({ target }) => {
    if (target instanceof HTMLElement && target.tagName === 'CODE') {
        getSelection()?.selectAllChildren(target);
    }
});

/** Draws one line per kind of problem, so that a common one can't crowd out the rest. */
export function drawProblems(/** @type {Dashboard} */ { hasPending, problems, unknown }) {
    kinds = Map.groupBy(problems, ({ code, level }) => `${level}-${code}`);
    const counts = ['error', 'warning'].flatMap(level => {
        const count = problems.filter(problem => problem.level === level).length;

        return count > 0 ? `${number(count)} ${level}${count === 1 ? '' : 's'}` : [];
    });

    if (unknown.length > 0) {
        kinds.set(
            'unknown',
            unknown.map(reason => ({ message: `Incomplete: ${reason}` })),
        );
    }
    if (kinds.size > 0) {
        draw(problems[0]?.level ?? 'warning', counts.join(', ') || 'Incomplete', problemLines());
    } else if (hasPending) {
        draw('', 'Checking', [element('li', '', 'Checking…')]);
    } else {
        draw('good', 'OK', [element('li', 'good', 'No problems found')]);
    }
}

/** @param {number} since - when the server last answered, or else when the page was loaded */
export function drawUnreachable(since) {
    const message = `The dashboard's server has been unreachable since ${clock(since)}. These numbers are out of date.`;

    // The problems stay, since someone may be reading one.
    kinds.delete('unreachable');
    kinds = new Map([['unreachable', [{ level: 'error', message }]], ...kinds]);
    draw('error', `Unreachable since ${clock(since)}`, problemLines());
}

/** @type {(level: string, state: string, lines: Node[]) => void} */
function draw(level, state, lines) {
    document.title = `${state} · ${TITLE}`;
    patch(find('#state'), [element('span', level, state)]);
    drawLines(lines);
}

/** An element that moves loses its focus and its scroll position, so this restores them. */
function drawLines(/** @type {Node[]} */ lines) {
    const focused = document.activeElement?.id ?? '';
    const lists = [...banner.querySelectorAll('details[open]')];
    const positions = lists.map(({ scrollTop }) => scrollTop);

    patch(banner, lines);
    lists.forEach((list, index) => (list.scrollTop ||= positions[index]));
    document.getElementById(focused)?.focus({ preventScroll: true });
}

/** Shows the first problem of each kind, and the rest on request. */
function problemLines() {
    return [...kinds].map(([kind, [first, ...rest]]) => {
        const open = document.getElementById(`${kind}-list`)?.hasAttribute('open');
        const summary = element('summary', '', `And ${number(rest.length)} more`);
        const details = element(
            'details',
            '',
            Object.assign(summary, { id: `${kind}-summary` }),
            ...(open ? rest.map(entry => describe(kind, entry, entry.fix !== first.fix)) : []),
        );

        // Screen readers should announce the banner, but not a thousand changing counts.
        Object.assign(details, { ariaLive: 'off', id: `${kind}-list`, open });
        const parts = [describe(kind, first, true), ...(rest.length > 0 ? [details] : [])];

        return Object.assign(element('li', first.level ?? 'warning', ...parts), { id: kind });
    });
}

/**
 * Says what's wrong and what to do. The IDs keep a selected command from turning into another
 * queue's when the order changes.
 *
 * @type {(kind: string, entry: Entry, showsFix: boolean) => Node}
 */
function describe(kind, { commands = [], fix, message, reasons, subject }, showsFix) {
    const id = subject ? `${kind}:${encodeURIComponent(subject.toWellFormed())}` : '';
    const sentence = subject ? [element('b', '', subject), ` ${message}`] : [message];
    const help = element(
        'div',
        'help',
        ...(reasons ? [errorList(reasons)] : []),
        ...(fix && showsFix ? [element('p', '', fix)] : []),
        ...commands.map((command, index) =>
            Object.assign(element('code', '', command), { id: `${id}:${index}`, tabIndex: 0 }),
        ),
    );

    help.ariaLive = 'off';
    return Object.assign(element('div', '', element('div', '', ...sentence), help), id && { id });
}

function errorList(/** @type {NonNullable<Entry['reasons']>} */ { errors, sampled, total }) {
    const scope = sampled < total ? `, among ${number(sampled)} of them` : '';

    return element(
        'div',
        'errors',
        element('p', '', sampled > 0 ? `Most common errors${scope}:` : 'Their errors are unknown.'),
        ...errors.map(({ count, error }) => element('samp', '', `${number(count)} × ${error}`)),
    );
}
