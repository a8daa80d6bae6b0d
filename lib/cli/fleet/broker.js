'use strict';

const { endpointOf } = require('../../util/server.js');
const { plural } = require('../format.js');
const { describeRestart } = require('./restarts.js');

/**
 * If a broker's ID changes several times within this window (or two heartbeat intervals, if that's
 * longer), it has more than one announcer.
 */
const FLAPPING_MS = 10_000;

/** Rates measured over a shorter interval are too noisy. */
const MIN_SAMPLE_MS = 500;

/**
 * The fraction of `maxmemory` above which a broker counts as full. A test write isn't enough,
 * because a full Redis still accepts the occasional small one.
 */
const FULL = 0.98;

/** The commands that carry messages. Polling doesn't use them, so any errors aren't ours. */
const DELIVERY = ['lpush', 'zadd', 'brpop', 'blmpop', 'brpoplpush', 'blmove', 'lrange', 'publish'];
const FAILURES_KEPT_MS = 5000;

const DROPS = [
    'client_output_buffer_limit_disconnections',
    'client_query_buffer_limit_disconnections',
    'evicted_clients',
];

/**
 * Removal reasons that make services drop a broker immediately. We stop polling it too.
 *
 * @type {Record<string, string>}
 */
const BANNED = {
    unauthenticated: 'signs its heartbeats with a revoked key',
    replaced: 'now belongs to another fleet',
};

/**
 * Everything we know about one broker. It's identified by its address, which survives restarts.
 * Times are in ms.
 */
class ObservedBroker {
    name = '';
    interval = 0;
    /** Whether the broker is in a list, and so doesn't need heartbeats. */
    isListed = false;
    /**
     * Why the broker isn't announced, or `undefined` if it is.
     *
     * @type {import('../../../index.js').RemovalReason | 'neverAnnounced' | undefined}
     */
    removed = 'neverAnnounced';
    /** @type {import('./poller.js').Reading} */
    reading = {};
    /** The messages on the broker when we last counted, and whether we got to every queue. */
    #count = { backlog: 0, isWhole: true, leased: 0 };
    /** @type {import('./restarts.js').Sighting | undefined} */
    #sighting;
    /** The queues that had messages at the last count, unless a drain was moving them. */
    held = new Set();
    /** Whether the broker had already been removed when the last poll began. */
    wasRemovedAtPoll = false;
    /** Whether a drain was running at the last count, in which case `messages` may have moved. */
    wasDraining = false;
    /** Whether we've seen a drain since the broker was last announced. */
    #hasSeenDrain = false;
    /** When the broker was last announced or last responded. */
    aliveAt = 0;
    /**
     * Recent polls that found an increase in Redis's error counters.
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

    get isBanned() {
        return String(this.removed) in BANNED;
    }

    /** Which keys Redis evicts when it's full: `allkeys`, `volatile` (those with a TTL) or none. */
    get evicts() {
        const { maxmemory, maxmemory_policy: policy = '' } = this.reading.info ?? {};
        return Number(maxmemory) > 0 ? /^(allkeys|volatile)/.exec(policy)?.[0] : undefined;
    }

    /** @returns {import('./types.js').State} */
    get state() {
        if (!this.removed) {
            return this.isListed ? 'listed' : 'up';
        }
        if (this.isBanned || (this.reading.fault && !this.reading.pingMs)) {
            return 'lost';
        }
        return this.removed === 'lapsed' ? 'silent' : 'unannounced';
    }

    /** Whether a drain has emptied the broker, so that nobody expects it back. */
    get isDrained() {
        return this.#hasSeenDrain && this.#count.backlog === 0;
    }

    /** How many messages the broker had when we last counted. */
    get messages() {
        return this.isDrained ? 0 : this.#count.backlog + this.#count.leased;
    }

    /** Says how many messages the broker had, for when they're out of reach. */
    get lastSeen() {
        const count = `${this.#count.isWhole ? '' : 'at least '}${plural(this.messages, 'message')}`;

        return `It had ${count} when last seen${this.wasDraining ? ' during a drain' : ''}`;
    }

    /** Whether the broker has several announcers, each using its own ID. */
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
        this.#hasSeenDrain = false;
        this.name = name;
        this.interval = timeout;
        this.removed = undefined;
        this.aliveAt = now;
    }

    /** @returns {string | undefined} what became of its messages, if Redis has restarted */
    polled(/** @type {import('./poller.js').Reading} */ reading, /** @type {number} */ now) {
        const count = received(reading) ?? NaN;
        const [added, elapsed] = [count - this.#sample.count, now - this.#sample.at];
        const command = DELIVERY.find(name => failed(reading, name) > failed(this.reading, name));
        const wasExplained = this.#explainsFailures;

        if (dropped(reading) > dropped(this.reading)) {
            this.droppedAt = now;
        }
        if (elapsed > MIN_SAMPLE_MS) {
            // The counter resets when Redis restarts.
            this.#rate = added >= 0 ? Math.round((1000 * added) / elapsed) : null;
            this.#sample = { at: now, count };
        }
        this.#restarts = this.#restarts.filter(
            restartedAt => now - restartedAt < Math.max(FLAPPING_MS, 2 * this.interval),
        );
        this.reading = reading;
        this.wasDraining = reading.isDraining ?? this.wasDraining;
        this.#hasSeenDrain ||= Boolean(reading.isDraining);
        this.failures =
            wasExplained || this.#explainsFailures
                ? []
                : this.failures
                      .filter(({ at }) => now - at < FAILURES_KEPT_MS)
                      .concat(command ? { at: now, command } : []);
        if (this.state !== 'lost') {
            this.aliveAt = now;
        }
        return reading.counts && this.#counted(now);
    }

    /** Remembers what the broker holds, in case this is the last that we see of it. */
    #counted(/** @type {number} */ now) {
        const { found, info } = this.reading;
        const before = this.#sighting;

        this.#count = {
            backlog: Number(this.#sum(({ dead, delayed, waiting }) => waiting + delayed + dead)),
            isWhole: this.#isCounted,
            leased: [...(found?.leases?.values() ?? [])].reduce((sum, count) => sum + count, 0),
        };
        this.held = new Set(this.wasDraining ? [] : queuesWithMessages(this.reading));
        this.#sighting = info && {
            at: now,
            info,
            lastSeen: this.lastSeen,
            messages: this.messages,
        };
        return this.#sighting && describeRestart(before, this.#sighting);
    }

    /** @returns {import('./types.js').BrokerView} */
    view() {
        const { address, name, reading, removed = '', state } = this;
        const { info, isWritable = null, pingMs = null } = reading;
        const [usedBytes, maxBytes, connections] = [
            'used_memory',
            'maxmemory',
            'connected_clients',
        ].map(field => (info?.[field] ? Number(info[field]) : null));
        const waiting = this.#sum(queueCounts => queueCounts.waiting);
        let fault = this.isBanned ? { code: removed, message: BANNED[removed] } : reading.fault;

        // With eviction enabled, Redis can sit at its limit and still accept writes.
        if (maxBytes && Number(usedBytes) > FULL * maxBytes && !this.evicts) {
            fault ??= { code: 'memoryFull', message: 'is out of memory' };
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
            waiting: this.#isCounted ? waiting : null,
            atLeast: { waiting },
        };
    }

    /** Whether the last reading has counts for all of the broker's queues. */
    get #isCounted() {
        const { counts, found } = this.reading;

        return Boolean(found && !found.gap && found.queues.every(key => counts?.has(key)));
    }

    /** Failed commands are no news then, and mustn't be reported once that's over. */
    get #explainsFailures() {
        return Boolean(this.reading.isDraining || this.view().fault);
    }

    #sum(/** @type {(counts: import('./types.js').Counts) => number} */ read) {
        const { counts } = this.reading;
        return counts
            ? [...counts.values()].reduce((sum, queueCounts) => sum + read(queueCounts), 0)
            : null;
    }
}

function* queuesWithMessages(
    /** @type {import('./poller.js').Reading} */ { counts = new Map(), found },
) {
    for (const [key, { dead, delayed, waiting }] of counts) {
        if (waiting + delayed + dead > 0 || found?.leases?.get(key)) {
            yield key;
        }
    }
}

/**
 * Returns the number of batches (LPUSH commands) since Redis started. Core sends one message per
 * batch, while our transport may send many. Redis has no per-queue equivalent.
 */
function received(/** @type {import('./poller.js').Reading} */ { info }) {
    return info ? Number(/^calls=(\d+)/.exec(info.cmdstat_lpush)?.[1] ?? 0) : null;
}

/** Returns how many times a command has failed since Redis started, across all clients. */
function failed(/** @type {ObservedBroker['reading']} */ { info }, /** @type {string} */ command) {
    const counts = /rejected_calls=(\d+),failed_calls=(\d+)/.exec(
        info?.[`cmdstat_${command}`] ?? '',
    );
    // A stopping consumer cancels its blocking read with CLIENT UNBLOCK ERROR, which Redis counts
    // as a failure. So for blocking commands, we only count rejections.
    const errors = command.startsWith('b') ? 0 : Number(counts?.[2] ?? 0);
    return info ? Number(counts?.[1] ?? 0) + errors : NaN;
}

/** Returns how many connections Redis has closed over a buffer limit. Always 0 on Redis 6. */
function dropped(/** @type {ObservedBroker['reading']} */ { info }) {
    return info ? DROPS.reduce((sum, field) => sum + Number(info[field] ?? 0), 0) : NaN;
}

/**
 * Removes duplicate brokers, as services do. If one Redis has several addresses, we keep one,
 * preferably one that's up. We also drop listed standby nodes whose primary is present.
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
 * Whether a listed broker is this primary's replica, or another node in its cluster.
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

exports.ObservedBroker = ObservedBroker;
exports.distinct = distinct;
