// @ts-check
'use strict';

// Counts leases for autoscalers, and finds *orphaned* leases that no live consumer holds. Those
// messages wait until another consumer takes over.
//
// The process name in a lease doesn't tell us whether its holder is alive, because a restarted
// container has the same pid and host name. We check our consumers' heartbeats instead, as their
// peers do. Stock services have none, so we go by the lease expiry.

const { now } = require('../../util/time.js');

/**
 * @typedef {object} Holder - a consumer with leases of one queue, or all stock services of that queue
 * @property {string} queue - the key of the queue
 * @property {string} [consumer] - the id of a consumer of ours
 * @property {string} [owner] - its process
 * @property {number} count - its leases. For stock services: only the expired leases
 */

/**
 * @typedef {Holder & { silentMs: number }} SilentHolder - has given no sign of life for `silentMs`
 */

/** How many keys of each index `countLeases` looks up. */
const CHECKED_KEYS = 1000;

/** Consumers write a heartbeat every second, so a shorter silence means nothing. */
const HEARTBEAT_GAP_MS = 2500;

/** The holders of the leases that one scan has found. */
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

/** Watches the heartbeats of the holders on one broker, from poll to poll. */
class LeaseWatch {
    #connection;
    /**
     * By the id of a holder: its last heartbeat, when we first saw that, and whether we have seen
     * another one before.
     *
     * @type {Map<string, { heartbeat?: string, since: number, hasChanged: boolean }>}
     */
    #seen = new Map();

    constructor(/** @type {import('./connection.js').Connection} */ connection) {
        this.#connection = connection;
    }

    /**
     * Returns the holders that are not known to be alive, by the key of their queue.
     *
     * @param {LeaseHolders} holders
     * @param {(queue: string) => boolean} isRead - whether a queue has a consumer on this broker. A
     *     stock service that reads a queue also returns its expired leases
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

    /** Returns the heartbeats of the queues of these holders, by the id of each holder. */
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
     * The scan of a large broker may be a minute old, so the index says what a takeover has left.
     * The index alone would count too much: it also has the keys of pops that found nothing.
     */
    async #recount(/** @type {Holder} */ { consumer, count, queue }) {
        const { execute } = this.#connection;

        return consumer
            ? Math.min(count, await execute('ZCARD', `${queue}:lease-index:${consumer}`))
            : count;
    }
}

/**
 * Counts the leases that our consumers hold of a queue on one broker, whether those consumers live
 * or not. The count comes from their indexes, so its cost does not depend on the size of the broker.
 *
 * An index also has the keys of pops that still wait, or that have found nothing. Those are among
 * its newest keys, so only the newest are checked. An idle consumer then counts as 0.
 *
 * @param {import('./connection.js').Connection} connection
 * @param {string} queue - the key of the queue
 * @returns {Promise<number>} rejects if Redis refuses a command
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

module.exports = { LeaseHolders, LeaseWatch, countLeases };
