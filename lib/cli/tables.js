'use strict';

const { default: stringWidth } = require('string-width');

const { reasonText } = require('./fleet/reasons.js');
const { list, plural, printable, sentence, statusLine } = require('./format.js');

/** @typedef {import('./fleet/types.js').Snapshot} Snapshot */
/** @typedef {import('./fleet/types.js').Reason} Reason */

const COLUMN_GAP = 2;
const MAX_PROCESSES = 20;

/** Footnotes for the tables. Keep each line within 80 columns. */
const BROKER_NOTES = ['BATCHES/S counts LPUSH commands. Each contains one or more messages.'];
const QUEUE_NOTES = [
    'Queue figures show what Redis holds right now, not throughput.',
    'A busy queue shows 0 waiting messages while its consumers keep up.',
];

/**
 * @type {<K extends string>(row: Record<K, number | null> & { atLeast: Record<K, number | null> },
 *     field: K) => string | number | null}
 */
const count = (row, field) =>
    row[field] ?? (row.atLeast[field] === null ? null : `at least ${row.atLeast[field]}`);

/** Renders the broker table, dropping columns from the right until it fits in `width`. */
function brokerTable(/** @type {Snapshot} */ { brokers }, width = Infinity) {
    const megabytes = (/** @type {number} */ bytes) => Math.round(bytes / 2 ** 20);
    const rows = brokers.map(({ isWritable, maxBytes, pingMs, usedBytes, ...broker }) => ({
        BROKER: broker.address,
        STATE: broker.fault ? `${broker.state}, ${broker.fault.code}` : broker.state,
        MEMORY:
            usedBytes && `${megabytes(usedBytes)}${maxBytes ? `/${megabytes(maxBytes)}` : ''} MB`,
        WAITING: count(broker, 'waiting'),
        'BATCHES/S': broker.rate,
        WRITABLE: isWritable === null ? null : isWritable ? 'yes' : 'no',
        CONNECTIONS: broker.connections,
        PING: pingMs && `${pingMs.toFixed(1)} ms`,
        NAME: broker.name,
    }));
    return draw(rows, width);
}

function queueTable(/** @type {Snapshot} */ { queues }, width = Infinity) {
    // Shorten long names so that they don't push the numbers off the screen.
    const half = Math.max(8, Math.floor(width / 5));
    const shorten = (/** @type {string} */ name) =>
        name.length > 2 * half ? `${name.slice(0, half)}…${name.slice(1 - half)}` : name;
    const rows = queues.map(({ brokers, ...queue }) => ({
        QUEUE: shorten(queue.name),
        CONSUMERS: count(queue, 'consumers'),
        WAITING: count(queue, 'waiting'),
        DELAYED: count(queue, 'delayed'),
        OVERDUE: count(queue, 'overdue'),
        LEASED: count(queue, 'leased'),
        DEAD: count(queue, 'dead'),
        'CONSUMERS BY BROKER': brokers.map(({ consumers }) => consumers ?? '?').join(' '),
    }));
    return draw(rows, width);
}

/** Renders a row for each dead letter, with any reason below it. */
function deadLetterTable(/** @type {import('./fleet/types.js').DeadLetter[]} */ letters) {
    const text = (/** @type {unknown} */ value) =>
        typeof value === 'string' ? value.slice(0, 80) : '-';
    const rows = letters.map(letter => ({
        QUEUE: letter.queue,
        ID: letter.error ? '(undecodable)' : text(letter.id),
        SENDER: text(letter.from),
        METHOD: text(letter.message?.method),
        BYTES: letter.bytes,
        BROKER: letter.broker,
    }));
    return draw(rows, Infinity).flatMap((line, at) => {
        const reason = letters[at - 1]?.reason;

        return reason ? [line, `  ${reasonLine(reason)}`] : [line];
    });
}

function reasonLine(/** @type {Reason} */ reason) {
    const { attempts, process, time } = reason;
    const details = [
        attempts && plural(attempts, 'attempt'),
        time && new Date(time).toISOString().replace(/\.\d+/, ''),
        process?.slice(0, 100),
    ].filter(Boolean);

    return reasonText(reason) + (details.length > 0 ? ` [${details.join(', ')}]` : '');
}

function errorTable(/** @type {{ queue: string, error: string, count: number }[]} */ errors) {
    const rows = errors.map(group => ({
        QUEUE: group.queue,
        COUNT: group.count,
        REASON: group.error,
    }));
    return draw(rows, Infinity);
}

function reachTable(/** @type {import('./fleet/types.js').ProcessView[]} */ processes) {
    const rows = processes.slice(0, MAX_PROCESSES).map(({ misses, process, reaches }) => ({
        PROCESS: process,
        MISSES: list(misses) || '-',
        'CONNECTED TO': list(reaches),
    }));
    const rest = processes.length - rows.length;

    return [
        ...draw(rows, Infinity),
        ...(rest > 0 ? [`And ${rest} more, which --json lists.`] : []),
    ];
}

/** Returns the footnotes for whichever tables aren't empty. */
function noteLines(/** @type {Partial<Snapshot>} */ { brokers = [], queues = [] }) {
    const notes = [
        ...(brokers.length > 0 ? BROKER_NOTES : []),
        ...(queues.length > 0 ? QUEUE_NOTES : []),
    ];
    return notes.length > 0 ? ['', ...notes] : [];
}

function problemLines(/** @type {Pick<Snapshot, 'problems' | 'unknown'>} */ { problems, unknown }) {
    return [
        ...problems.map(problem => statusLine(problem.level, sentence(problem))),
        ...unknown.map(reason => statusLine('skipped', `Incomplete: ${reason}`)),
    ];
}

/**
 * Aligns the rows under their keys, in as many columns as fit in `width`.
 *
 * @type {(rows: Record<string, string | number | null>[], width: number) => string[]}
 */
function draw(rows, width) {
    const lines = rows.length > 0 ? Array(rows.length + 1).fill('') : [];
    let left = 0;

    for (const title of Object.keys(rows[0] ?? {})) {
        const cells = [title, ...rows.map(row => printable(String(row[title] ?? '?')))];
        const widths = cells.map(cell => stringWidth(cell));
        const widest = widths.reduce((most, each) => Math.max(most, each));

        if (left > 0 && left + widest > width) {
            break;
        }
        cells.forEach((cell, at) => {
            lines[at] += cell + ' '.repeat(widest - widths[at] + COLUMN_GAP);
        });
        left += widest + COLUMN_GAP;
    }
    return lines.map(line => line.trimEnd());
}

module.exports = {
    brokerTable,
    deadLetterTable,
    errorTable,
    noteLines,
    problemLines,
    queueTable,
    reachTable,
};
