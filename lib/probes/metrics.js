'use strict';

// A manager's Prometheus metrics, which read their samples from a `stats()` snapshot.

/** @typedef {import('../../index.js').ClusterStats & { isReady: boolean }} Snapshot */
/** @typedef {'handlerTime' | 'waitTime'} HistogramField */
/** @typedef {[value: number, labels?: Record<string, string>]} Sample */

/**
 * @typedef {{
 *     name: string, help: string, labelNames?: string[], read(stats: Snapshot): Sample[],
 * }} Metric
 */

/** Names that end in `_total` are counters, and the rest are gauges. @type {Metric[]} */
const METRICS = [
    {
        name: 'ready',
        help: '1 while a broker accepts writes and every started queue is reading from a broker',
        read: ({ isReady }) => [[Number(isReady)]],
    },
    {
        name: 'broker_state',
        help: '1 for the current state of each broker and its circuit breaker',
        labelNames: ['broker', 'state', 'circuit'],
        read: ({ brokers }) =>
            Object.entries(brokers).map(([broker, { circuit, state }]) => [
                1,
                { broker, circuit, state },
            ]),
    },
    perBroker('pending', 'pending_requests', 'Requests waiting for a reply from the broker'),
    perBroker('written', 'written_total', 'Messages confirmed by the broker'),
    perBroker('refused', 'refused_total', 'Messages rejected by the broker'),
    perBroker('unknown', 'unconfirmed_total', 'Messages that failed with ERR_OUTCOME_UNKNOWN'),
    perBroker('redelivered', 'redelivered_total', 'Messages on this broker that were resent'),
    perBroker('circuitOpens', 'circuit_opens_total', 'Times the circuit breaker has opened'),
    {
        name: 'calls_total',
        help: 'Calls made by rpc clients, by outcome: answered, error, failed or timeout',
        // A service's queue has its name. The Prometheus Operator already uses a `service` label.
        labelNames: ['queue', 'outcome'],
        read: ({ calls }) =>
            Object.entries(calls).flatMap(([queue, counts]) =>
                Object.entries(counts).map(
                    ([outcome, count]) => /** @type {Sample} */ ([count, { queue, outcome }]),
                ),
            ),
    },
    perQueue('handled', 'handled_total', 'Messages whose handlers have finished'),
    perQueue('failed', 'failed_total', 'Handled messages whose handlers threw or rejected'),
    perQueue('skipped', 'skipped_total', 'Calls skipped by skipLateCalls'),
    perQueue('running', 'running_handlers', 'Handlers currently running'),
    perQueue(
        'oldestRunningMs',
        'oldest_handler_seconds',
        'Age of the oldest running handler',
        0.001,
    ),
    perQueue(
        'retries',
        'retries_total',
        'Messages retried by this process after a failed handler, a timeout or a crash',
    ),
    perQueue('timeouts', 'timeouts_total', 'Handlers that exceeded handlerTimeout'),
    perQueue('lostLeases', 'lost_leases_total', 'Leases that were lost while their handlers ran'),
    perQueue('deadLetters', 'dead_letters_total', 'Dead letters created by this process'),
    perQueue('duplicates', 'duplicates_total', 'Duplicate messages that were not run'),
    {
        name: 'outbox_messages',
        help: 'Unconfirmed jobs, and copies kept for redelivery',
        read: ({ outbox }) => [[outbox.messages]],
    },
    {
        name: 'outbox_bytes',
        help: 'Size of the outbox, which can reach twice maxOutboxBytes',
        read: ({ outbox }) => [[outbox.bytes]],
    },
    {
        name: 'outbox_evicted_total',
        help: 'Messages left unprotected because the outbox was full',
        read: ({ outbox }) => [[outbox.evicted]],
    },
    {
        name: 'outbox_refused_total',
        help: 'New jobs that failed because the outbox was full and no broker confirmed them',
        read: ({ outbox }) => [[outbox.refused]],
    },
    {
        name: 'outbox_redelivered_total',
        help: 'Messages resent',
        read: ({ outbox }) => [[outbox.redelivered]],
    },
    {
        name: 'failures_total',
        help: 'Counters from stats().failures',
        labelNames: ['kind'],
        read: ({ failures }) => Object.entries(failures).map(([kind, count]) => [count, { kind }]),
    },
    {
        name: 'discovery_total',
        help: 'Counters from stats().discovery',
        labelNames: ['counter'],
        read: readDiscovery,
    },
];

/**
 * Each of these has one histogram per queue, from a field in `stats().queues`.
 *
 * @type {{ name: string, help: string, field: HistogramField }[]}
 */
const HISTOGRAMS = [
    {
        name: 'queue_handler_duration_seconds',
        help: 'Time spent handling a message',
        field: 'handlerTime',
    },
    {
        name: 'queue_wait_duration_seconds',
        help: 'Time that a call with a time limit waited before it was started or skipped',
        field: 'waitTime',
    },
];

/**
 * Defines a metric with one series per broker, from a field in `stats().brokers`.
 *
 * @type {(field: Exclude<keyof import('../../index.js').BrokerStats, 'circuit' | 'lastError' |
 *     'state'>, name: string, help: string) => Metric}
 */
function perBroker(field, name, help) {
    /** @type {Metric['read']} */
    const read = ({ brokers }) =>
        Object.entries(brokers).map(([broker, stats]) => [stats[field], { broker }]);

    return { name: `broker_${name}`, help, labelNames: ['broker'], read };
}

/**
 * Defines a metric with one series per queue, from a field in `stats().queues`. `factor` converts
 * the unit.
 *
 * @type {(field: Exclude<keyof import('../../index.js').QueueStats, HistogramField>,
 *     name: string, help: string, factor?: number) => Metric}
 */
function perQueue(field, name, help, factor = 1) {
    /** @type {Metric['read']} */
    const read = ({ queues }) =>
        Object.entries(queues).map(([queue, stats]) => [factor * stats[field], { queue }]);

    return { name: `queue_${name}`, help, labelNames: ['queue'], read };
}

/**
 * Returns a sample for every counter in `stats().discovery`, including nested ones such as
 * `rejected.name`.
 *
 * @returns {Sample[]}
 */
function readDiscovery(/** @type {Snapshot} */ { discovery }) {
    const { ignored, rejected, unauthenticated } = discovery;
    const reasons = Object.entries({ ignored, rejected, unauthenticated }).flatMap(
        ([group, counts]) =>
            Object.entries(counts).map(([reason, count]) => [`${group}.${reason}`, count]),
    );

    return [...Object.entries(discovery), ...reasons].flatMap(([counter, value]) =>
        typeof value === 'number' ? [[value, { counter: String(counter) }]] : [],
    );
}

module.exports = { HISTOGRAMS, METRICS };
