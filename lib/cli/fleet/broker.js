// @ts-check
'use strict';

const { endpointOf } = require('../../util/server.js');

/** Restarts that follow each other within this time come from rival announcers. */
const FLAPPING_MS = 10_000;

/** A rate over a shorter time is noise. */
const MIN_SAMPLE_MS = 500;

/** A Redis at its limit takes a small write now and then. */
const FULL = 0.98;

/** Messages travel by these commands. Our polls use none of them. */
const DELIVERY = ['lpush', 'zadd', 'brpop', 'brpoplpush', 'blmove', 'lrange', 'publish'];
const FAILURES_KEPT_MS = 5000;

const DROPS = [
    'client_output_buffer_limit_disconnections',
    'client_query_buffer_limit_disconnections',
    'evicted_clients',
];

/** Services drop a broker at once for these reasons, and it is not polled. @type {Record<string, string>} */
const EXPELLED = {
    unauthenticated: 'signs with a key that was removed',
    replaced: 'now belongs to another fleet',
};

/** One broker, by its address: it stays the same through restarts. Times are in ms. */
class ObservedBroker {
    name = '';
    interval = 0;
    /** Whether a list names it. It then needs no heartbeats. */
    isListed = false;
    /** Why it is not announced. @type {import('../../../index.js').RemovalReason | 'unheard' | undefined} */
    removed = 'unheard';
    /** @type {import('./poller.js').Reading} */
    reading = {};
    /** Its messages when they were last counted. */
    backlog = 0;
    /** Whether a drain ran at that time. It may have moved them since. */
    wasDraining = false;
    /** When it was last announced, or last answered. */
    aliveAt = 0;
    /** The recent polls at which Redis had counted new errors. @type {{ at: number, command: string }[]} */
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

    /** Which keys it deletes when it is full: `allkeys`, `volatile` for those that expire, or none. */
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

    /** Whether several programs announce it, each with its own id. */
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
        const command = DELIVERY.find(it => failed(reading, it) > failed(this.reading, it));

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
        this.#restarts = this.#restarts.filter(at => now - at < FLAPPING_MS);
        this.reading = reading;
        this.backlog = this.#sum(it => it.waiting + it.delayed + it.dead) ?? this.backlog;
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
        let fault = this.isExpelled ? { code: removed, message: EXPELLED[removed] } : reading.fault;

        // One that evicts keys is always at its limit, and still takes writes.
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
            waiting: isCounted ? this.#sum(({ waiting }) => waiting) : null,
            atLeast: { waiting: this.#sum(({ waiting }) => waiting) },
        };
    }

    #sum(/** @type {(counts: import('./types.js').Counts) => number} */ read) {
        const { counts } = this.reading;
        return counts ? [...counts.values()].reduce((sum, it) => sum + read(it), 0) : null;
    }
}

/**
 * The batches (LPUSH commands) since Redis started. Core sends one message in each, and our transport one or many.
 * Redis counts commands only for the whole server, so it cannot tell the messages of one queue.
 */
function received(/** @type {import('./poller.js').Reading} */ { info }) {
    return info ? Number(/^calls=(\d+)/.exec(info.cmdstat_lpush)?.[1] ?? 0) : null;
}

/** The error replies to a command since Redis started, for all its clients. */
function failed(/** @type {ObservedBroker['reading']} */ { info }, /** @type {string} */ command) {
    const counts = /rejected_calls=(\d+),failed_calls=(\d+)/.exec(
        info?.[`cmdstat_${command}`] ?? '',
    );
    // A consumer that stops ends its blocking read by CLIENT UNBLOCK ERROR. Redis counts that as failed.
    const errors = command.startsWith('b') ? 0 : Number(counts?.[2] ?? 0);
    return info ? Number(counts?.[1] ?? 0) + errors : NaN;
}

/** How many connections Redis has closed because of a buffer limit. Redis 6 does not say. */
function dropped(/** @type {ObservedBroker['reading']} */ { info }) {
    return info ? DROPS.reduce((sum, field) => sum + Number(info[field] ?? 0), 0) : NaN;
}

/**
 * Leaves out the addresses that add no broker, as services do. One Redis may be announced at several addresses: this
 * keeps one of them, if possible one that is up. And a list may name a primary together with its standby nodes.
 */
function distinct(/** @type {ObservedBroker[]} */ brokers) {
    const upLast = brokers.toSorted((a, b) => Number(!a.removed) - Number(!b.removed));
    const kept = new Set(new Map(upLast.map(it => [it.reading.info?.run_id ?? it, it])).values());
    const primaries = brokers.filter(({ reading }) => reading.isWritable);

    return brokers.filter(
        broker => kept.has(broker) && !primaries.some(primary => isStandbyOf(primary, broker)),
    );
}

/** A replica of the primary, or another node of its cluster. @type {(primary: ObservedBroker, broker: ObservedBroker) => boolean} */
function isStandbyOf({ reading: { info = {} } }, { isListed, reading }) {
    const code = isListed && reading.fault?.code;
    const hasSameData =
        info.master_replid !== undefined && info.master_replid === reading.info?.master_replid;

    return (
        (code === 'replica' && hasSameData) || (code === 'cluster' && info.cluster_enabled === '1')
    );
}

module.exports = { ObservedBroker, distinct };
