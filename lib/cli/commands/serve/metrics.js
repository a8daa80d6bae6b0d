'use strict';

const { Counter, Gauge, Registry } = require('prom-client');

const { printable } = require('../../format.js');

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
    ['leased', 'leased_messages', 'Messages being handled under a lease'],
    ['dead', 'dead_letters', 'Messages set aside because their handlers kept failing'],
    ['consumers', 'consumers', 'Processes that read the queue'],
]);

/**
 * Builds a new registry each time, so that removed brokers and queues don't leave stale series.
 * Unknown values are omitted.
 */
function collectMetrics(/** @type {import('../../fleet/types.js').Snapshot} */ snapshot) {
    const { brokers, missingBrokers, unknown } = snapshot;
    const queues = snapshot.queues.map(queue => ({ ...queue, name: printable(queue.name) }));
    const registry = new Registry();
    // A lost broker may have been drained or have a new address, so it only counts as missing.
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
    /**
     * @type {(name: string, help: string, read: (broker: (typeof live)[0]) => Sample[1]) => void}
     */
    const perBroker = (name, help, read) => {
        add(
            `broker_${name}`,
            help,
            live.map(broker => [
                { broker: printable(broker.address), name: printable(broker.name) },
                read(broker),
            ]),
        );
    };
    const usable = brokers.filter(({ isUsable }) => isUsable).length;

    add('fleet_complete', 'Whether all queues are known', [[{}, unknown.length === 0]]);
    add('fleet_usable_brokers', 'Brokers accepting messages', [[{}, usable]]);
    add('fleet_missing_brokers', 'Brokers lost without a drain', [[{}, missingBrokers]]);
    add(
        'brokers',
        'Brokers in each state',
        STATES.map(state => [{ state }, brokers.filter(broker => broker.state === state).length]),
    );
    perBroker('up', 'Whether the broker accepts messages', broker => broker.isUsable);
    perBroker('writable', 'Whether Redis accepts writes', broker => broker.isWritable);
    perBroker('ping_seconds', 'PING round-trip time', ({ pingMs }) => pingMs && pingMs / 1000);
    perBroker('memory_used_bytes', 'Redis used_memory', broker => broker.usedBytes);
    perBroker('memory_max_bytes', 'Redis maxmemory, if set', broker => broker.maxBytes || null);
    perBroker('connections', 'Connected clients', broker => broker.connections);
    perBroker(
        'writes_total',
        'Batches (LPUSH commands) since Redis started. Each contains one or more messages',
        broker => broker.received,
    );

    for (const [field, name, help] of QUEUE_METRICS) {
        /** @type {Sample[]} */
        const sums = queues.map(queue => [{ queue: queue.name }, queue.reachable[field]]);
        const parts = queues.flatMap(({ name: queue, brokers: all }) =>
            all.map(
                part =>
                    /** @type {Sample} */ ([
                        { broker: printable(part.address), queue },
                        part[field],
                    ]),
            ),
        );
        add(`fleet_${name}`, `${help}, on all brokers`, sums);
        add(`queue_${name}`, `${help}, on one broker`, parts);
    }
    return registry;
}

exports.collectMetrics = collectMetrics;
