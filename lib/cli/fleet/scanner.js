// @ts-check
'use strict';

const { now } = require('../../util/time.js');
const { fallback } = require('./connection.js');
const { LeaseHolders } = require('./leases.js');
const {
    isReplyQueue,
    mayHoldStrayReplies,
    parseKey,
    parseLease,
    parsePacket,
} = require('./keys.js');

/** @typedef {import('./connection.js').Connection} Connection */

/**
 * The most queues that are tracked. The limit bounds the memory, the metrics and the commands of a
 * poll.
 */
const MAX_QUEUES = 1000;

/**
 * The most lease holders, and the most staged keys, that one scan remembers. Both grow with the
 * number of connections, so this is twice the default `maxclients`.
 */
const MAX_ENTRIES = 20_000;

const KEYS_PER_STEP = 1000;

/**
 * How long the lease counts of a scan are valid. A scan of a large broker takes minutes, and leases
 * end much sooner.
 */
const LEASES_VALID_MS = 30_000;

/**
 * What one scan of all keys has found. Each scan starts from nothing, so no limit stays exceeded.
 */
class Scan {
    startedAt = now();
    /** Which limit was exceeded, if any. @type {string | undefined} */
    gap;
    /** The number of leases, by queue. @type {Map<string, number>} */
    queues = new Map();
    holders = new LeaseHolders();
    /** @type {Set<string>} */
    staged = new Set();
    /** What a key holds, for each key whose name does not show that. @type {Map<string, string>} */
    inspected = new Map();

    /**
     * @type {(entries: Map<string, unknown> | Set<string>, key: string, limit?: number,
     *     what?: string) => boolean}
     */
    hasRoom(entries, key, limit = MAX_QUEUES, what = 'queues or lists') {
        const hasRoom = entries.size < limit || entries.has(key);

        if (!hasRoom) {
            this.gap ??= `has more than ${limit} ${what}`;
        }
        return hasRoom;
    }
}

/** Finds the queues of one broker that have keys, a few steps of SCAN at a time. */
class Scanner {
    #connection;
    #prefix;
    #cursor = '0';
    #type = 'list';
    #current = new Scan();
    /** The last complete scan. @type {Scan | undefined} */
    last;

    /**
     * @param {Connection} connection
     * @param {string} prefix - a list under this prefix is a queue. Any other list is a queue only
     *     if its content is a packet
     */
    constructor(connection, prefix) {
        this.#connection = connection;
        this.#prefix = prefix;
    }

    /**
     * Continues the scan for this many steps, or to the end of the scan. Returns what is known by
     * then.
     */
    async advance(/** @type {number} */ steps) {
        for (const scan = this.#current; steps > 0 && scan !== this.last; steps -= 1) {
            await this.#step();
        }
        const { last } = this;
        const scans = last ? [last, this.#current] : [this.#current];
        const isFresh = last && !last.gap && now() - last.startedAt < LEASES_VALID_MS;

        return {
            queues: scans.flatMap(({ queues }) => [...queues.keys()]),
            staged: new Set(scans.flatMap(({ staged }) => [...staged])),
            leases: isFresh ? last.queues : undefined,
            holders: (last ?? this.#current).holders,
            /** Why queues may be missing. */
            gap: last ? last.gap : 'is still being scanned for queues without a consumer',
        };
    }

    async #step() {
        const type = this.#type;
        const pattern = type === 'zset' ? '*:delayed' : '*';
        const filter = ['MATCH', pattern, 'TYPE', type, 'COUNT', KEYS_PER_STEP];
        const [cursor, keys] = await this.#connection.execute('SCAN', this.#cursor, ...filter);

        for (const key of keys) {
            await this.#add(key, type);
        }
        this.#cursor = cursor;
        if (cursor === '0') {
            this.#type = type === 'list' ? 'zset' : 'list';
            if (type === 'zset') {
                [this.last, this.#current] = [this.#current, new Scan()];
            }
        }
    }

    async #add(/** @type {string} */ key, /** @type {string} */ type) {
        const scan = this.#current;
        const { role, queue } = parseKey(key, type) ?? {};

        if (role === 'staged' && scan.hasRoom(scan.staged, key, MAX_ENTRIES, 'staged keys')) {
            scan.staged.add(key);
        }
        if (!queue || (isReplyQueue(queue) && role !== 'dead')) {
            return;
        }
        const isOurs =
            role === 'lease' ||
            role === 'staged' ||
            [':', '-'].some(separator => key.startsWith(this.#prefix + separator)) ||
            ['message', 'reply'].includes(await this.#inspect(key, type));
        const isStray =
            role === 'queue' &&
            mayHoldStrayReplies(key) &&
            (await this.#inspect(key, type)) === 'reply';

        if (isOurs && !isStray && scan.hasRoom(scan.queues, queue)) {
            scan.queues.set(queue, (scan.queues.get(queue) ?? 0) + Number(role === 'lease'));
            if (
                role === 'lease' &&
                scan.hasRoom(scan.holders.byId, key, MAX_ENTRIES, 'lease holders')
            ) {
                scan.holders.add(queue, parseLease(key));
            }
        }
    }

    /**
     * Reads one element of a key, to tell what the key holds. The result is remembered for as long
     * as the key exists.
     */
    async #inspect(/** @type {string} */ key, /** @type {string} */ type) {
        const { inspected } = this.#current;
        if (!this.#current.hasRoom(inspected, key)) {
            return 'unknown';
        }
        let verdict = inspected.get(key) ?? this.last?.inspected.get(key);
        if (verdict === undefined) {
            const { execute } = this.#connection;
            const reply =
                type === 'list' ? execute('LINDEX', key, 0) : execute('ZRANGE', key, 0, 0);
            const [first] = [await reply.catch(fallback('', 'forbidden', 'wrongType'))].flat();
            if (typeof first !== 'string') {
                return 'unknown';
            }
            verdict = parsePacket(first);
        }
        inspected.set(key, verdict);
        return verdict;
    }
}

module.exports = { MAX_QUEUES, Scanner };
