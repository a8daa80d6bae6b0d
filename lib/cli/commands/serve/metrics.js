// @ts-check
'use strict';

const { Counter, Gauge, Registry } = require('prom-client');

/** @typedef {[labels: Record<string, string>, value: number | boolean | null]} Sample */

const STATES = ['up', 'listed', 'silent', 'unannounced', 'lost'];

const QUEUE_METRICS = /** @type {const} */ ([
    [
        'waiting',
        'waiting_messages',
        'Messages that no consumer has taken yet (0 while consumers keep up)',
    ],
    ['delayed', 'delayed_messages', 'Delayed messages'],
    ['overdue', 'overdue_messages', 'Delayed messages that should have been delivered'],
    ['leased', 'leased_messages', 'Messages being handled with safeDelivery'],
    ['dead', 'dead_letters', 'Messages set aside because their consumers kept dying'],
    ['consumers', 'consumers', 'Processes that read the queue'],
]);

/** Returns a new registry, so that no series outlives its subject. Unknown values are left out. */
function collectMetrics(/** @type {import('../../fleet/types.js').Snapshot} */ snapshot) {
    const { brokers, queues, unknown } = snapshot;
    const registry = new Registry();
    // A broker that a scale-in has removed must raise no alert.
    const live = brokers.filter(({ state }) => state !== 'lost');

    /** @type {(name: string, help: string, samples: Sample[]) => void} */
    const add = (name, help, samples) => {
        const labelNames = ['broker', 'name', 'queue', 'state'];
        const Metric = name.endsWith('_total') ? Counter : Gauge;
        const metric = new Metric({
            name: `imqueue_${name}`,
            help,
            labelNames,
            registers: [registry],
        });

        for (const [labels, value] of samples) {
            if (value !== null && Number.isFinite(Number(value))) {
                metric.inc(labels, Number(value));
            }
        }
    };
    /** @type {(name: string, help: string, read: (broker: (typeof live)[0]) => Sample[1]) => void} */
    const perBroker = (name, help, read) => {
        add(
            `broker_${name}`,
            help,
            live.map(it => [{ broker: it.address, name: it.name }, read(it)]),
        );
    };
    const usable = brokers.filter(({ isUsable }) => isUsable).length;

    add('fleet_complete', 'Whether all queues are known', [[{}, unknown.length === 0]]);
    add('fleet_usable_brokers', 'Brokers that take messages', [[{}, usable]]);
    add(
        'brokers',
        'Brokers in each state',
        STATES.map(state => [{ state }, brokers.filter(it => it.state === state).length]),
    );
    perBroker('up', 'Whether the broker takes messages', it => it.isUsable);
    perBroker('writable', 'Whether Redis accepts writes', it => it.isWritable);
    perBroker('ping_seconds', 'Round trip of a PING', it => it.pingMs && it.pingMs / 1000);
    perBroker('memory_used_bytes', 'used_memory of Redis', it => it.usedBytes);
    perBroker('memory_max_bytes', 'maxmemory of Redis, if it is set', it => it.maxBytes || null);
    perBroker('connections', 'Connected clients', it => it.connections);
    perBroker(
        'writes_total',
        'Batches (LPUSH commands) since Redis started. Each carries one message or many',
        it => it.received,
    );

    for (const [field, name, help] of QUEUE_METRICS) {
        /** @type {Sample[]} */
        const sums = queues.map(it => [{ queue: it.name }, it[field]]);
        const parts = queues.flatMap(({ name: queue, brokers: all }) =>
            all.map(it => /** @type {Sample} */ ([{ broker: it.address, queue }, it[field]])),
        );
        add(`fleet_${name}`, `${help}, on all brokers`, sums);
        add(`queue_${name}`, `${help}, on one broker`, parts);
    }
    return registry;
}

exports.collectMetrics = collectMetrics;
