// @ts-check
'use strict';

const { endpointOf } = require('../../util/server.js');

/**
 * Several restarts within this time, or within two heartbeat intervals, mean that rival announcers
 * announce the same broker.
 */
const FLAPPING_MS = 10_000;

/** A rate over a shorter time is noise. */
const MIN_SAMPLE_MS = 500;

/**
 * Above this share of `maxmemory`, a broker counts as full. A test write is not enough, because a
 * Redis at its limit takes a small write now and then.
 */
const FULL = 0.98;

/** The commands that carry messages. Our polls use other commands, and so add no errors here. */
const DELIVERY = ['lpush', 'zadd', 'brpop', 'brpoplpush', 'blmove', 'lrange', 'publish'];
const FAILURES_KEPT_MS = 5000;

const DROPS = [
    'client_output_buffer_limit_disconnections',
    'client_query_buffer_limit_disconnections',
    'evicted_clients',
];

/**
 * The reasons for which services drop a broker at once. Such a broker is not polled.
 *
 * @type {Record<string, string>}
 */
const EXPELLED = {
    unauthenticated: 'signs with a key that was removed',
    replaced: 'now belongs to another fleet',
};

/**
 * What is known about one broker. The address identifies the broker, even across restarts. Times
 * are in ms.
 */
class ObservedBroker {
    name = '';
    interval = 0;
    /** Whether a list names the broker. A listed broker needs no heartbeats. */
    isListed = false;
    /**
     * Why the broker is not announced.
     *
     * @type {import('../../../index.js').RemovalReason | 'unheard' | undefined}
     */
    removed = 'unheard';
    /** @type {import('./poller.js').Reading} */
    reading = {};
    /** How many messages the broker had at the last count. */
    backlog = 0;
    /** Whether a drain ran at the last count. The drain may have moved the messages since. */
    wasDraining = false;
    /** When the broker was last announced, or last answered. */
    aliveAt = 0;
    /**
     * The recent polls at which Redis had counted new errors.
     *
     * @type {{ at: number, command: string }[]}
     */
    failures = [];
    /** When Redis last closed a connection because of a buffer limit. */
    droppedAt = -Infinity;
    /** @type {number[]} */
    #restarts = [];
    /** @type {number | null} */
    #rate = null;
    #sample = { at: -Infinity, count: NaN };

    constructor(/** @type {import('./connection.js').Endpoint} */ endpoint) {
        this.endpoint = endpoint;
        this.address = endpointOf(endpoint);
    }

    get isExpelled() {
        return String(this.removed) in EXPELLED;
    }

    /** Which keys a full Redis evicts: `allkeys`, `volatile` (keys that expire), or none. */
    get evicts() {
        const { maxmemory, maxmemory_policy: policy = '' } = this.reading.info ?? {};
        return Number(maxmemory) > 0 ? /^(allkeys|volatile)/.exec(policy)?.[0] : undefined;
    }

    /** @returns {import('./types.js').State} */
    get state() {
        if (!this.removed) {
            return this.isListed ? 'listed' : 'up';
        }
        if (this.isExpelled || (this.reading.fault && !this.reading.pingMs)) {
            return 'lost';
        }
        return this.removed === 'lapsed' ? 'silent' : 'unannounced';
    }

    /** Whether several programs announce the broker, each with its own id. */
    get isContested() {
        return this.#restarts.length > 2;
    }

    announced(
        /** @type {{ name: string, timeout: number }} */ { name, timeout },
        /** @type {number} */ now,
    ) {
        if (this.state === 'lost') {
            this.reading = {};
        }
        this.#restarts = this.removed ? [] : [...this.#restarts.slice(-2), now];
        this.name = name;
        this.interval = timeout;
        this.removed = undefined;
        this.aliveAt = now;
    }

    polled(/** @type {import('./poller.js').Reading} */ reading, /** @type {number} */ now) {
        const count = received(reading) ?? NaN;
        const [added, elapsed] = [count - this.#sample.count, now - this.#sample.at];
        const command = DELIVERY.find(name => failed(reading, name) > failed(this.reading, name));

        this.failures = this.failures
            .filter(({ at }) => now - at < FAILURES_KEPT_MS)
            .concat(command ? { at: now, command } : []);
        if (dropped(reading) > dropped(this.reading)) {
            this.droppedAt = now;
        }
        if (elapsed > MIN_SAMPLE_MS) {
            // The counter starts at 0 when Redis restarts.
            this.#rate = added >= 0 ? Math.round((1000 * added) / elapsed) : null;
            this.#sample = { at: now, count };
        }
        this.#restarts = this.#restarts.filter(
            restartedAt => now - restartedAt < Math.max(FLAPPING_MS, 2 * this.interval),
        );
        this.reading = reading;
        this.backlog =
            this.#sum(({ dead, delayed, waiting }) => waiting + delayed + dead) ?? this.backlog;
        this.wasDraining = reading.isDraining ?? this.wasDraining;
        if (this.state !== 'lost') {
            this.aliveAt = now;
        }
    }

    /** @returns {import('./types.js').BrokerView} */
    view() {
        const { address, name, reading, removed = '', state } = this;
        const { counts, found, info, isWritable = null, pingMs = null } = reading;
        const [usedBytes, maxBytes, connections] = [
            'used_memory',
            'maxmemory',
            'connected_clients',
        ].map(field => (info?.[field] ? Number(info[field]) : null));
        const isCounted = found && !found.gap && found.queues.every(key => counts?.has(key));
        const waiting = this.#sum(queueCounts => queueCounts.waiting);
        let fault = this.isExpelled ? { code: removed, message: EXPELLED[removed] } : reading.fault;

        // A Redis that evicts keys is always at its limit, and still takes writes.
        if (maxBytes && Number(usedBytes) > FULL * maxBytes && !this.evicts) {
            fault ??= { code: 'memoryFull', message: 'is full (maxmemory)' };
        }
        return {
            address,
            name,
            state,
            fault,
            isUsable: (!removed || state === 'silent') && pingMs !== null && !fault,
            isWritable,
            pingMs,
            usedBytes,
            maxBytes,
            connections,
            received: received(reading),
            rate: this.#rate,
            waiting: isCounted ? waiting : null,
            atLeast: { waiting },
        };
    }

    #sum(/** @type {(counts: import('./types.js').Counts) => number} */ read) {
        const { counts } = this.reading;
        return counts
            ? [...counts.values()].reduce((sum, queueCounts) => sum + read(queueCounts), 0)
            : null;
    }
}

/**
 * The batches (LPUSH commands) since Redis started. Core sends one message in each, and our
 * transport one or many. Redis counts commands only for the whole server, so there is no such
 * number for a single queue.
 */
function received(/** @type {import('./poller.js').Reading} */ { info }) {
    return info ? Number(/^calls=(\d+)/.exec(info.cmdstat_lpush)?.[1] ?? 0) : null;
}

/** The error replies to a command since Redis started, for all its clients. */
function failed(/** @type {ObservedBroker['reading']} */ { info }, /** @type {string} */ command) {
    const counts = /rejected_calls=(\d+),failed_calls=(\d+)/.exec(
        info?.[`cmdstat_${command}`] ?? '',
    );
    // A consumer that stops ends its blocking read by CLIENT UNBLOCK ERROR. Redis counts that read
    // as failed, so only rejections count for blocking commands.
    const errors = command.startsWith('b') ? 0 : Number(counts?.[2] ?? 0);
    return info ? Number(counts?.[1] ?? 0) + errors : NaN;
}

/**
 * How many connections Redis has closed because of a buffer limit. Redis 6 lacks these counters.
 */
function dropped(/** @type {ObservedBroker['reading']} */ { info }) {
    return info ? DROPS.reduce((sum, field) => sum + Number(info[field] ?? 0), 0) : NaN;
}

/**
 * Leaves out the addresses that add no broker, as services do. One Redis may be announced at
 * several addresses: only one address is kept, if possible an address that is up. A list may also
 * name the standby nodes of a primary, which are left out.
 */
function distinct(/** @type {ObservedBroker[]} */ brokers) {
    const upLast = brokers.toSorted((a, b) => Number(!a.removed) - Number(!b.removed));
    const kept = new Set(
        new Map(upLast.map(broker => [broker.reading.info?.run_id ?? broker, broker])).values(),
    );
    const primaries = brokers.filter(({ reading }) => reading.isWritable);

    return brokers.filter(
        broker =>
            kept.has(broker) &&
            !(broker.reading.fault && primaries.some(primary => isStandbyOf(primary, broker))),
    );
}

/**
 * Whether a listed broker is a replica of the primary, or another node of the primary's cluster.
 *
 * @type {(primary: ObservedBroker, broker: ObservedBroker) => boolean}
 */
function isStandbyOf({ reading: { info = {} } }, { isListed, reading }) {
    const code = isListed && reading.fault?.code;
    const hasSameData =
        info.master_replid !== undefined && info.master_replid === reading.info?.master_replid;

    return (
        (code === 'replica' && hasSameData) || (code === 'cluster' && info.cluster_enabled === '1')
    );
}

module.exports = { ObservedBroker, distinct };
