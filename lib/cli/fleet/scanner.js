'use strict';

const { now } = require('../../util/time.js');
const { fallback } = require('./connection.js');
const { LeaseHolders } = require('./leases.js');
const {
    DEAD_SUFFIX,
    hasPrefix,
    isReplyQueue,
    mayHoldStrayReplies,
    parseKey,
    parseLease,
    parsePacket,
} = require('./keys.js');

/** @typedef {import('./connection.js').Connection} Connection */

/** Tracking only this many queues bounds memory use, metric cardinality and the cost of a poll. */
const MAX_QUEUES = 1000;

/**
 * The maximum number of lease holders, and of staged keys, per scan. Both grow with the number of
 * connections, so this is twice the default `maxclients`.
 */
const MAX_ENTRIES = 20_000;

const KEYS_PER_STEP = 1000;

/**
 * How long a scan's lease counts stay valid. Scanning a large broker takes minutes, and most leases
 * are gone long before that.
 */
const LEASES_VALID_MS = 30_000;

/** The results of one full scan. Each starts empty, so exceeding a limit isn't permanent. */
class Scan {
    startedAt = now();
    /** Which limit was exceeded, if any. @type {string | undefined} */
    gap;
    /** The number of leases in each queue. @type {Map<string, number>} */
    queues = new Map();
    /** The queues that have dead letters, which others mustn't crowd out. @type {Set<string>} */
    failing = new Set();
    holders = new LeaseHolders();
    /** @type {Set<string>} */
    staged = new Set();
    /** Cached results for keys that we had to identify by content. @type {Map<string, string>} */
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

/** Incrementally scans one broker's keys for queues. */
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
     * @param {string} prefix - lists with this prefix are assumed to be queues. Others only count
     *     if they contain a packet
     */
    constructor(connection, prefix) {
        this.#connection = connection;
        this.#prefix = prefix;
    }

    /**
     * Runs up to `steps` SCAN commands, stopping if the scan completes, and returns the results.
     */
    async advance(/** @type {number} */ steps) {
        for (const scan = this.#current; steps > 0 && scan !== this.last; steps -= 1) {
            await this.#step();
        }
        const { last } = this;
        const scans = last ? [last, this.#current] : [this.#current];
        const isFresh = last && !last.gap && now() - last.startedAt < LEASES_VALID_MS;

        return {
            failing: scans.flatMap(({ failing }) => [...failing]),
            queues: scans.flatMap(({ failing, queues }) => [...failing, ...queues.keys()]),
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
            hasPrefix(key, this.#prefix) ||
            ['message', 'reply'].includes(await this.#inspect(key, type));
        const isStray =
            role === 'queue' &&
            mayHoldStrayReplies(key) &&
            (await this.#inspect(key, type)) === 'reply';

        if (isOurs && role === 'dead' && scan.hasRoom(scan.failing, queue)) {
            scan.failing.add(queue);
        }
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
     * Identifies a key by its first element. The result is cached for as long as the key exists.
     */
    async #inspect(/** @type {string} */ key, /** @type {string} */ type) {
        const { inspected } = this.#current;
        // Dead letters get room of their own.
        const limit = key.endsWith(DEAD_SUFFIX) ? 2 * MAX_QUEUES : MAX_QUEUES;

        if (!this.#current.hasRoom(inspected, key, limit)) {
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

exports.MAX_QUEUES = MAX_QUEUES;
exports.Scanner = Scanner;
