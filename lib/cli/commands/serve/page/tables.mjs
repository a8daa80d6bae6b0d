// The tables of queues, brokers and events.

import { clock, element, find, number, patch } from './dom.mjs';
import { Table } from './sortable-table.mjs';

/** @typedef {import('../../../fleet/types.js').Dashboard} Dashboard */
/** @typedef {{ level?: string, trouble: string }} Verdict */
/** @typedef {Dashboard['queues'][0] & Verdict} Queue */
/** @typedef {Dashboard['brokers'][0] & Verdict} Broker */
/** @typedef {import('./sortable-table.mjs').Column<Queue>} QueueColumn */

/** Each broker's short name, such as `#2`. @type {Map<string, string>} */
let shortNames = new Map();

/** Every queue, and whether there may be more. */
let allQueues = { isPartial: false, rows: /** @type {Queue[]} */ ([]) };

const filter = /** @type {HTMLInputElement} */ (find('#filter'));
const fold = (/** @type {string} */ text) => text.normalize().toLowerCase();
const severity = (/** @type {Verdict} */ { level = '' }) => ['warning', 'error'].indexOf(level);

/** @type {import('./sortable-table.mjs').Column<Queue | Broker>} */
const TROUBLE = [severity, ({ trouble }) => element('div', 'trouble', trouble)];

/** @type {Record<string, QueueColumn>} */
const QUEUE_COLUMNS = {
    Queue: [({ name }) => name],
    Problem: TROUBLE,
    Consumers: total('consumers'),
    Waiting: total('waiting'),
    Delayed: total('delayed'),
    Overdue: total('overdue'),
    Leased: total('leased'),
    'Dead letters': total('dead'),
    'Consumers by broker': byBroker('consumers'),
    'Waiting by broker': byBroker('waiting'),
};

/** @type {Record<string, import('./sortable-table.mjs').Column<Broker>>} */
const BROKER_COLUMNS = {
    Broker: [
        ({ address }) => address,
        ({ address }) =>
            element(
                'div',
                'address',
                element('small', '', `${shortNames.get(address)} `),
                element('span', '', address),
            ),
    ],
    Problem: TROUBLE,
    State: [brokerStatus],
    Memory: [({ usedBytes }) => usedBytes, memory],
    'Batches/s': [({ rate }) => rate],
    Connections: [({ connections }) => connections],
    Ping: [({ pingMs }) => pingMs, ({ pingMs }) => (pingMs ? `${pingMs.toFixed(1)} ms` : '?')],
    Name: [({ name }) => name],
};

const queueTable = new Table('#queues', QUEUE_COLUMNS);
const brokerTable = new Table('#brokers', BROKER_COLUMNS);

/** @type {Table<Dashboard['changes'][0] & { level?: string }>} */
const changeTable = new Table('#changes', {
    Time: [({ at }) => Date.parse(at), ({ at }) => clock(Date.parse(at))],
    Broker: [({ address }) => address, ({ address }) => element('div', 'address', address)],
    Event: [({ text }) => text],
});

filter.addEventListener('input', () => {
    drawQueues();
    queueTable.scrollToTop();
});

export function drawTables(
    /** @type {Dashboard} */ { brokers, changes, problems, queues, unknown },
) {
    const bySubject = Map.groupBy(problems, ({ subject }) => subject);
    /** @type {(label: string) => Verdict} */
    const judge = label => {
        const found = bySubject.get(label) ?? [];

        return {
            level: found[0]?.level,
            trouble: found.map(({ message }) => message).join('; '),
        };
    };
    const size = (/** @type {Queue} */ { atLeast }) =>
        Number(atLeast.waiting) + Number(atLeast.overdue);
    const usable = brokers.filter(({ isUsable }) => isUsable).length;
    const summary = `${usable} of ${brokers.length} accepting messages`;

    shortNames = new Map(brokers.map(({ address }, index) => [address, `#${index + 1}`]));
    allQueues = {
        isPartial: unknown.length > 0,
        rows: queues
            .map(queue => ({ ...queue, ...judge(queue.name) }))
            .sort(
                (a, b) =>
                    severity(b) - severity(a) ||
                    size(b) - size(a) ||
                    Number(b.atLeast.dead) - Number(a.atLeast.dead),
            ),
    };
    drawQueues();
    brokerTable.draw(
        brokers
            .map(broker => ({ ...broker, ...judge(broker.address) }))
            .sort((a, b) => severity(b) - severity(a)),
    );
    changeTable.draw(changes);
    patch(find('#usable'), [
        element('span', usable > 0 && usable === brokers.length ? 'good' : 'error', summary),
    ]);
}

function drawQueues() {
    const { isPartial, rows } = allQueues;
    const wanted = fold(filter.value.trim());
    const matches = rows.filter(({ name }) => fold(name).includes(wanted));
    const all = `${isPartial ? 'at least ' : ''}${number(rows.length)}`;

    queueTable.draw(matches, rows.length > 0 ? 'No queue matches the filter.' : 'None so far.');
    patch(find('#count'), [
        new Text(wanted ? `(${number(matches.length)} of ${all})` : `(${all})`),
    ]);
}

/** @type {(field: keyof Queue['atLeast']) => QueueColumn} */
function total(field) {
    return [
        ({ atLeast }) => atLeast[field],
        ({ [field]: exact, atLeast: { [field]: known } }) =>
            exact === null && known !== null
                ? element('span', '', element('small', '', 'at least '), number(known))
                : number(known),
    ];
}

/**
 * These columns sort by the broker that has the most.
 *
 * @type {(field: 'consumers' | 'waiting') => QueueColumn}
 */
function byBroker(field) {
    const share = (/** @type {Queue['brokers'][0]} */ part) => [
        element(
            'span',
            'share',
            element('small', '', `${shortNames.get(part.address)}: `),
            number(part[field]),
        ),
        ' ',
    ];

    return [
        ({ brokers }) => Math.max(0, ...brokers.map(part => Number(part[field]))),
        ({ brokers }) => element('div', '', ...brokers.flatMap(share)),
    ];
}

/** A copy of `brokerStatus` in lib/cli/format.js, which the browser can't load. */
function brokerStatus(/** @type {Dashboard['brokers'][0]} */ { state, fault }) {
    const detail =
        fault?.code === 'refused' ? 'connection refused' : fault?.message.replace(/^is /, '');

    return detail ? `${state}${state === 'lost' ? ':' : ','} ${detail}` : state;
}

function memory(/** @type {Dashboard['brokers'][0]} */ { usedBytes, maxBytes }) {
    const [used, max] = [usedBytes, maxBytes].map(bytes =>
        number(bytes && Math.round(bytes / 2 ** 20)),
    );
    if (!usedBytes || !maxBytes) {
        return usedBytes ? `${used} MB, no limit` : '?';
    }
    const range = { low: 0.8, high: 0.95, optimum: 0, value: usedBytes / maxBytes };
    return element('span', '', Object.assign(element('meter'), range), `${used} of ${max} MB`);
}
