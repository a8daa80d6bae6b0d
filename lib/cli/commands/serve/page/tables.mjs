// The tables of queues, brokers and events.

import { clock, element, find, number, patch } from './dom.mjs';
import { Table } from './sortable-table.mjs';

/** @typedef {import('../../../fleet/types.js').Dashboard} Dashboard */
/** @typedef {{ label: string, level?: string, trouble: string }} Verdict */
/** @typedef {Dashboard['queues'][0] & Verdict} Queue */
/** @typedef {Dashboard['brokers'][0] & Verdict} Broker */
/** @typedef {import('./sortable-table.mjs').Column<Queue>} QueueColumn */

/** Each broker's short name, such as `#2`. @type {Map<string, string>} */
let shortNames = new Map();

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
                '',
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

/** @type {Table<Dashboard['changes'][0] & { label: string }>} */
const changeTable = new Table('#changes', {
    Time: [({ at }) => Date.parse(at), ({ at }) => clock(Date.parse(at))],
    Broker: [({ address }) => address],
    Event: [({ text }) => text],
});

export function drawTables(/** @type {Dashboard} */ { brokers, changes, problems, queues }) {
    /** @type {Map<string | undefined, Dashboard['problems']>} */
    const bySubject = new Map();
    /** @type {(label: string) => Verdict} */
    const judge = label => {
        const found = bySubject.get(label) ?? [];

        return {
            label,
            level: found[0]?.level,
            trouble: found.map(({ message }) => message).join('; '),
        };
    };
    const size = (/** @type {Queue} */ { atLeast }) =>
        Number(atLeast.waiting) + Number(atLeast.overdue);
    const usable = brokers.filter(({ isUsable }) => isUsable).length;
    const summary = `${usable} of ${brokers.length} accepting messages`;

    for (const problem of problems) {
        bySubject.set(problem.subject, (bySubject.get(problem.subject) ?? []).concat(problem));
    }
    shortNames = new Map(brokers.map(({ address }, index) => [address, `#${index + 1}`]));
    queueTable.draw(
        queues
            .map(queue => ({ ...queue, ...judge(queue.name) }))
            .sort(
                (a, b) =>
                    severity(b) - severity(a) ||
                    size(b) - size(a) ||
                    Number(b.atLeast.dead) - Number(a.atLeast.dead),
            ),
    );
    brokerTable.draw(
        brokers
            .map(broker => ({ ...broker, ...judge(broker.address) }))
            .sort((a, b) => severity(b) - severity(a)),
    );
    changeTable.draw(changes.map(change => ({ ...change, label: change.address })));
    find('#count').textContent = `(${number(queues.length)})`;
    find('#partial').textContent = queues.some(queue => queue.waiting === null) ? '(at least)' : '';
    patch(find('#usable'), [
        element('span', usable > 0 && usable === brokers.length ? 'good' : 'error', summary),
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
