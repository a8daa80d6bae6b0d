// @ts-check
'use strict';

const { randomUUID } = require('node:crypto');
const { lookup } = require('node:dns/promises');

const { probeTcp } = require('./probe-tcp.js');
const { now } = require('../../util/time.js');
const { BrokerError, Connection, fallback, timeoutMeans } = require('./connection.js');
const {
    DEAD_SUFFIX,
    DRAIN_INDEX,
    DRAIN_LOCK,
    parseConnectionName,
    parseKey,
} = require('./keys.js');
const { Scanner } = require('./scanner.js');

/** @typedef {import('./types.js').Counts} Counts */
/** @typedef {Awaited<ReturnType<Scanner['advance']>>} Found */

/**
 * @typedef {object} Consumer
 * @property {string} owner - its process
 * @property {number} idle - seconds in which it has sent no command
 * @property {boolean} [isAtLimit] - whether it waits for a free slot of its `concurrency`
 */

/**
 * The result of one poll. What is not known is missing.
 *
 * @typedef {object} Reading
 * @property {import('./types.js').Fault} [fault] - why it cannot be read, or refuses writes
 * @property {number} [pingMs] - present if it can be read
 * @property {boolean} [isWritable]
 * @property {boolean} [isDraining]
 * @property {Record<string, string>} [info] - the fields of INFO
 * @property {Found} [found]
 * @property {Map<string, Counts>} [counts] - by the key of the queue
 * @property {Map<string, Consumer[]>} [consumers] - by the key of the queue
 * @property {string[]} [refusals] - the commands that Redis refused
 */

/** Steps of SCAN: in each poll, and in the first poll of a command that ends. */
const STEPS = { poll: 4, eager: 10_000 };

/** Services look for due messages every 5 s (`watcherCheckDelay`), even if no event tells them. */
const OVERDUE_MS = 7000;

/** Polls one broker. Changes nothing in it. */
class BrokerPoller {
    #endpoint;
    #settings;
    /** @type {{ connection: Connection, scanner: Scanner } | undefined} */
    #session;
    /** @type {Reading} */
    #last = {};
    #countedAt = 0;
    #listed = { at: 0, connections: 0 };

    /**
     * @param {import('./connection.js').Endpoint} endpoint
     * @param {import('./observer.js').ObserverOptions} settings
     */
    constructor(endpoint, settings) {
        this.#endpoint = endpoint;
        this.#settings = settings;
    }

    /**
     * @param {string[]} queues - the keys to count
     * @param {boolean} mayConnect - false once it is not announced: a stranger may have its address
     *     by then, and must not get the password. So even a connection that hangs is kept
     * @returns {Promise<Reading>} never rejects
     */
    async poll(queues, mayConnect) {
        await this.#pollOnce(queues, mayConnect);
        if (!this.#last.pingMs) {
            this.#endpoint.primaryAddress = undefined;
        } else if (mayConnect && isStandby(this.#last)) {
            await this.#findPrimary(queues);
        }
        return this.#last;
    }

    /** As services do, this tries the other addresses of a name that has led to a replica. */
    async #findPrimary(/** @type {string[]} */ queues) {
        const standby = this.#last;
        const tried = this.#session?.connection.client.stream.remoteAddress;
        const found = await lookup(this.#endpoint.host, { all: true }).catch(() => []);

        for (const { address } of found.filter(other => other.address !== tried)) {
            this.#endpoint.primaryAddress = address;
            await this.#pollOnce(queues, true);
            if (this.#last.pingMs && !isStandby(this.#last)) {
                return;
            }
        }
        this.#endpoint.primaryAddress = undefined;
        this.#last = standby;
    }

    /** @type {(queues: string[], mayConnect: boolean) => Promise<void>} */
    async #pollOnce(queues, mayConnect) {
        try {
            // After a failover, only a new connection reaches the new primary.
            const isBlocked =
                !this.#last.pingMs ||
                this.#last.fault?.code === 'writesPaused' ||
                isStandby(this.#last);

            if (mayConnect && (isBlocked || !this.#session?.connection.isOpen)) {
                this.close();
                const connection = await Connection.open(this.#endpoint, this.#settings.access);
                const scanner = new Scanner(connection, this.#settings.prefix);
                this.#session = { connection, scanner };
                this.#last = {};
            }
            if (!this.#session?.connection.isOpen) {
                throw new BrokerError((await probeTcp(this.#endpoint)) ?? 'closed');
            }
            this.#last = await this.#read(this.#session.connection, this.#session.scanner, queues);
        } catch (error) {
            this.#last = { fault: toFault(error) };
        }
    }

    /** Counts these queues now. Rejects if the first cannot be counted. */
    async count(/** @type {string[]} */ queues) {
        const connection = this.#session?.connection;
        const { found } = this.#last;

        if (!connection?.isOpen) {
            throw new Error(this.#last.fault?.message ?? 'is not connected');
        }
        const counts = await countMessages(connection, queues, found);
        if (!counts.has(queues[0])) {
            throw new Error(`forbids the key ${queues[0]}`);
        }
        return counts;
    }

    close() {
        this.#session?.connection.close();
        this.#session = undefined;
    }

    /**
     * @param {Connection} connection
     * @param {Scanner} scanner
     * @param {string[]} queues
     * @returns {Promise<Reading>}
     */
    async #read(connection, scanner, queues) {
        const { isEager, prefix } = this.#settings;
        /** @type {string[]} */
        const refusals = [];
        const refused = (/** @type {BrokerError} */ error) => {
            if (!error.isReply) {
                throw error;
            }
            refusals.push(error.message);
            return undefined;
        };
        const start = now();
        await connection.ping();
        const pingMs = now() - start;
        const info = await readInfo(connection).catch(timeoutMeans('no long reply')).catch(refused);

        // Valkey has the second name.
        if ((info?.redis_mode ?? info?.server_mode) === 'sentinel') {
            throw new BrokerError('this is Sentinel');
        }
        const steps = isEager && !scanner.last ? STEPS.eager : STEPS.poll;
        const found = await scanner.advance(steps).catch(refused);
        let { consumers, counts } = this.#last;

        // At most 200 queues a second, on average.
        if (isEager || !counts || start - this.#countedAt > 5 * queues.length) {
            this.#countedAt = start;
            counts = await countMessages(connection, queues, found).catch(refused);
        }
        const connections = Number(info?.connected_clients ?? 0);
        if (isEager || !consumers || this.#isListStale(connections, counts)) {
            this.#listed = { at: start, connections };
            consumers = await listConsumers(connection).catch(refused);
        }
        const reading = { consumers, counts, found, info, pingMs, refusals };

        // The write comes last: if it hangs, so does the connection.
        return {
            ...reading,
            isDraining: await isDraining(connection),
            ...(await tryWrite(connection, prefix)),
        };
    }

    /** The cost of CLIENT LIST grows with the connections. It is urgent only if something happens. */
    #isListStale(/** @type {number} */ connections, /** @type {Reading['counts']} */ counts) {
        const isUrgent =
            connections !== this.#listed.connections ||
            [...(counts?.values() ?? [])].some(({ waiting }) => waiting > 0);

        return now() - this.#listed.at > (isUrgent ? 1500 : 10_000) + 2 * connections;
    }
}

/** Whether another node is the primary for our keys. */
function isStandby(/** @type {Reading} */ { fault }) {
    return fault?.code === 'replica' || fault?.code === 'cluster';
}

/** An error that is no `BrokerError` comes from a reply of the wrong shape. */
function toFault(/** @type {unknown} */ error) {
    const { code, message } = error instanceof BrokerError ? error : new BrokerError(error);
    return { code, message };
}

/** Redis refuses LPUSHX whenever it refuses LPUSH. Without the key, it writes nothing. */
async function tryWrite(/** @type {Connection} */ { call }, /** @type {string} */ prefix) {
    try {
        await call('LPUSHX', `${prefix}:doctor:${randomUUID()}`, '').catch(
            timeoutMeans('no write'),
        );
        return { isWritable: true };
    } catch (/** @type {any} */ error) {
        // A read-only user says nothing about services.
        return error.code === 'forbidden' ? {} : { isWritable: false, fault: toFault(error) };
    }
}

/** In a Redis Cluster, the keys of a drain may belong to another node than the queues. */
function isDraining(/** @type {Connection} */ { call }) {
    return call('EXISTS', DRAIN_LOCK).then(Boolean, fallback(undefined, 'forbidden', 'cluster'));
}

async function readInfo(/** @type {Connection} */ { call }) {
    const text = (await Promise.all([call('INFO'), call('INFO', 'commandstats')])).join('\n');
    return Object.fromEntries([...text.matchAll(/^(\w+):(.*)/gm)].map(([, ...pair]) => pair));
}

async function listConsumers(/** @type {Connection} */ { call }) {
    const text = await call('CLIENT LIST');

    // Services also work where connections cannot have names. Their consumers are then unknown, not absent.
    if (!text.includes(':pid:') && / name= .* cmd=(b?rpop|b?lmove|lpush|zadd)\b/.test(text)) {
        await call('CLIENT SETNAME', '');
    }
    const clients = text.matchAll(/ name=(\S+) .*?idle=(\d+) flags=(\w+)(?:.*? cmd=(\S+))?/g);
    /** @type {Map<string, Consumer[]>} */
    const consumers = new Map();

    for (const [, name, idle, flags, command] of clients) {
        const client = parseConnectionName(name);
        if (client?.channel === 'reader') {
            const list = consumers.get(client.queue) ?? [];
            list.push({
                // The flag "b": it is blocked, and so waits for a message.
                idle: flags.includes('b') ? 0 : Number(idle),
                // While our reader waits for a slot, it sends this command every second.
                isAtLimit: command === 'llen',
                owner: client.owner,
            });
            consumers.set(client.queue, list);
        }
    }
    return consumers;
}

/** @type {(connection: Connection, queues: string[], found?: Found) => Promise<Map<string, Counts>>} */
async function countMessages({ call }, queues, found) {
    const counts = new Map();
    /** @type {(queue: string, field: keyof Counts, ...command: Parameters<typeof call>) => Promise<number>} */
    const add = async (queue, field, ...command) => {
        const count = Number(await call(...command).catch(fallback(0, 'wrongType')));
        counts.get(queue)[field] += count;
        return count;
    };
    /** @type {(queue: string, key: string, type: string) => Promise<void>} */
    const addKey = async (queue, key, type) => {
        if (type === 'list') {
            await add(queue, key.endsWith(DEAD_SUFFIX) ? 'dead' : 'waiting', 'LLEN', key);
        } else if (await add(queue, 'delayed', 'ZCARD', key)) {
            await add(queue, 'due', 'ZCOUNT', key, '-inf', Date.now());
            await add(queue, 'overdue', 'ZCOUNT', key, '-inf', Date.now() - OVERDUE_MS);
        }
    };

    queues.forEach(queue =>
        counts.set(queue, { waiting: 0, delayed: 0, due: 0, overdue: 0, dead: 0 }),
    );
    const keys = [...counts.keys()].flatMap(queue => [
        [queue, queue, 'list'],
        [queue, `${queue}:delayed`, 'zset'],
        [queue, queue + DEAD_SUFFIX, 'list'],
    ]);
    const indexed = await call('SMEMBERS', DRAIN_INDEX).catch(fallback([], 'forbidden', 'cluster'));
    for (const key of new Set([...indexed, ...(found?.staged ?? [])])) {
        const type = key.endsWith(':delayed') ? 'zset' : 'list';
        const queue = parseKey(key, type)?.queue;
        if (counts.has(queue)) {
            keys.push([queue, key, type]);
        }
    }

    // An ACL may hide the queues of another prefix. Only these are then unknown.
    const results = await Promise.allSettled(
        keys.map(([queue, key, type]) => addKey(queue, key, type)),
    );
    results.forEach((result, index) => {
        if (result.status === 'rejected') {
            counts.delete(keys[index][0]);
            if (result.reason.code !== 'forbidden' || counts.size === 0) {
                throw result.reason;
            }
        }
    });
    return counts;
}

module.exports = { BrokerPoller, OVERDUE_MS };
