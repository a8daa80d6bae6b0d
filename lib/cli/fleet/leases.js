'use strict';

// Counts leases for autoscalers, and finds *orphaned* leases that no live consumer holds. Those
// messages wait until another consumer takes over.
//
// The process name in a lease doesn't tell us whether its holder is alive, because a restarted
// container has the same pid and host name. We check our consumers' heartbeats instead, as their
// peers do. Stock services have none, so we go by the lease expiry.

const { now } = require('../../util/time.js');

/**
 * @typedef {object} Holder - a consumer that holds leases on a queue. A queue's stock services are
 *     grouped into one holder
 * @property {string} queue - the queue's key
 * @property {string} [consumer] - the consumer's ID, unless it's a stock service
 * @property {string} [owner] - its process
 * @property {number} count - the number of leases. For stock services, only expired ones count
 */

/**
 * @typedef {Holder & { silentMs: number }} SilentHolder - a holder with no heartbeat for `silentMs`
 */

/** How many keys `countLeases` checks in each index. */
const CHECKED_KEYS = 1000;

/** Consumers write a heartbeat every second, so shorter gaps are normal. */
const HEARTBEAT_GAP_MS = 2500;

/** The lease holders found by one scan. */
class LeaseHolders {
    /** @type {Map<string, Holder>} */
    byId = new Map();

    /** @type {(queue: string, lease: ReturnType<typeof import('./keys.js').parseLease>) => void} */
    add(queue, { consumer, expiry, owner }) {
        const id = `${queue} ${consumer}`;
        const holder = this.byId.get(id) ?? { consumer, count: 0, owner, queue };

        if (consumer || expiry < Date.now()) {
            holder.count += 1;
            this.byId.set(id, holder);
        }
    }
}

/** Tracks lease holders' heartbeats on one broker across polls. */
class LeaseWatch {
    #connection;
    /**
     * Each holder's latest heartbeat, when we first saw it, and whether we've ever seen it change.
     *
     * @type {Map<string, { heartbeat?: string, since: number, hasChanged: boolean }>}
     */
    #seen = new Map();

    constructor(/** @type {import('./connection.js').Connection} */ connection) {
        this.#connection = connection;
    }

    /**
     * Returns the holders that may be dead, keyed by queue.
     *
     * @param {LeaseHolders} holders
     * @param {(queue: string) => boolean} isRead - whether a queue has a consumer on this broker.
     *     If so, we assume that it will requeue stock services' expired leases
     * @returns {Promise<Map<string, SilentHolder[]>>}
     */
    async findSilent({ byId }, isRead) {
        const heartbeats = await this.#readHeartbeats([...byId.values()]);
        const before = this.#seen;
        /** @type {Map<string, SilentHolder[]>} */
        const silent = new Map();
        const recounts = [];
        const add = (/** @type {SilentHolder} */ holder) => {
            const others = silent.get(holder.queue) ?? [];

            others.push(holder);
            silent.set(holder.queue, others);
        };

        this.#seen = new Map();
        for (const [id, holder] of byId) {
            if (!holder.consumer && isRead(holder.queue)) {
                continue;
            }
            const [heartbeat, last] = [heartbeats.get(id), before.get(id)];
            const seen =
                last && last.heartbeat === heartbeat
                    ? last
                    : { hasChanged: Boolean(last), heartbeat, since: now() };
            const silentMs = now() - seen.since;

            this.#seen.set(id, seen);
            if (silentMs > HEARTBEAT_GAP_MS) {
                recounts.push(
                    this.#recount(holder).then(count => ({ ...holder, count, silentMs })),
                );
            } else if (!seen.hasChanged) {
                add({ ...holder, silentMs });
            }
        }
        (await Promise.all(recounts)).filter(({ count }) => count > 0).forEach(add);
        return silent;
    }

    /** Fetches every heartbeat for these holders' queues, keyed by holder ID. */
    async #readHeartbeats(/** @type {Holder[]} */ holders) {
        const { execute } = this.#connection;
        const queues = new Set(
            holders.filter(({ consumer }) => consumer).map(({ queue }) => queue),
        );
        /** @type {Map<string, string>} */
        const heartbeats = new Map();
        const read = async (/** @type {string} */ queue) => {
            const pairs = await execute('ZRANGE', `${queue}:lease-heartbeats`, 0, -1, 'WITHSCORES');

            for (let index = 0; index < pairs.length; index += 2) {
                heartbeats.set(`${queue} ${pairs[index]}`, pairs[index + 1]);
            }
        };

        await Promise.all([...queues].map(read));
        return heartbeats;
    }

    /**
     * Checks the index for how many leases are left, since a large broker's scan can be a minute
     * old. The index alone would overcount, because it includes pops that came back empty.
     */
    async #recount(/** @type {Holder} */ { consumer, count, queue }) {
        const { execute } = this.#connection;

        return consumer
            ? Math.min(count, await execute('ZCARD', `${queue}:lease-index:${consumer}`))
            : count;
    }
}

/**
 * Counts a queue's leases on one broker, whether or not their consumers are alive. It reads our
 * consumers' lease indexes, so the cost doesn't depend on the broker's size.
 *
 * An index also has entries for pops that are still waiting or came back empty, which would make an
 * idle consumer look busy. Those are always recent, so only the newest keys need to be checked.
 *
 * @param {import('./connection.js').Connection} connection
 * @param {string} queue - the queue's key
 * @returns {Promise<number>} rejects if a command fails
 */
async function countLeases({ execute }, queue) {
    const consumers = await execute('ZRANGE', `${queue}:lease-heartbeats`, 0, -1);
    const indexes = consumers.map(async (/** @type {string} */ consumer) => {
        const index = `${queue}:lease-index:${consumer}`;
        const newest = await execute('ZRANGE', index, -CHECKED_KEYS, -1);
        const size = newest.length < CHECKED_KEYS ? 0 : await execute('ZCARD', index);

        return { newest, unchecked: Math.max(0, size - CHECKED_KEYS) };
    });
    const parts = await Promise.all(indexes);
    const keys = parts.flatMap(({ newest }) => newest);
    let count = parts.reduce((sum, { unchecked }) => sum + unchecked, 0);

    while (keys.length > 0) {
        count += await execute('EXISTS', ...keys.splice(-CHECKED_KEYS));
    }
    return count;
}

exports.LeaseHolders = LeaseHolders;
exports.LeaseWatch = LeaseWatch;
exports.countLeases = countLeases;
