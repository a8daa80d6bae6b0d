// Shows the fleet's state: in the tab's title, in the bar that stays in view, and in the banner.

import { clock, element, find, number, patch } from './dom.mjs';

/** @typedef {import('../../../fleet/types.js').Dashboard} Dashboard */

const TITLE = document.title;

/** Draws one line per kind of problem, so that a common one can't crowd out the rest. */
export function drawProblems(/** @type {Dashboard} */ { hasPending, problems, unknown }) {
    /** @type {Map<string, Dashboard['problems']>} */
    const kinds = new Map();

    for (const problem of problems) {
        const kind = `${problem.level}-${problem.code}`;
        const same = kinds.get(kind) ?? [];

        same.push(problem);
        kinds.set(kind, same);
    }
    const lines = [...kinds].map(([kind, same]) =>
        line(
            kind,
            same[0].level,
            same.map(({ subject = '', message }) => [subject, message]),
        ),
    );
    const counts = ['error', 'warning'].flatMap(level => {
        const count = problems.filter(problem => problem.level === level).length;

        return count > 0 ? `${number(count)} ${level}${count === 1 ? '' : 's'}` : [];
    });

    if (unknown.length > 0) {
        lines.push(
            line(
                'unknown',
                'warning',
                unknown.map(reason => ['', `Incomplete: ${reason}`]),
            ),
        );
    }
    if (lines.length > 0) {
        draw(problems[0]?.level ?? 'warning', counts.join(', ') || 'Incomplete', lines);
    } else if (hasPending) {
        draw('', 'Checking', [element('li', '', 'Checking…')]);
    } else {
        draw('good', 'OK', [element('li', 'good', 'No problems found')]);
    }
}

/** @param {number} since - when the server last answered, or else when the page was loaded */
export function drawUnreachable(since) {
    const text = `The dashboard's server has been unreachable since ${clock(since)}. These numbers are out of date.`;

    draw('error', `Unreachable since ${clock(since)}`, [element('li', 'error', text)]);
}

/** @type {(level: string, state: string, lines: Node[]) => void} */
function draw(level, state, lines) {
    const focused = document.activeElement?.id ?? '';

    document.title = `${state} · ${TITLE}`;
    patch(find('#state'), [element('span', level, state)]);
    patch(find('#problems'), lines);
    // A new line moves the others.
    document.getElementById(focused)?.focus({ preventScroll: true });
}

/**
 * Shows the first sentence, and the rest on request.
 *
 * @type {(id: string, level: string, sentences: string[][]) => Node}
 */
function line(id, level, sentences) {
    const [first, ...rest] = sentences.map(([subject, message]) =>
        subject
            ? element('div', '', element('b', '', subject), ` ${message}`)
            : element('div', '', message),
    );
    const summary = element('summary', '', `And ${number(rest.length)} more`);
    // Screen readers should announce the banner, but not a thousand changing counts.
    const details = Object.assign(
        element('details', '', Object.assign(summary, { id: `${id}-summary` }), ...rest),
        { ariaLive: 'off', id, open: document.getElementById(id)?.hasAttribute('open') },
    );

    return element('li', level, first, ...(rest.length > 0 ? [details] : []));
}
