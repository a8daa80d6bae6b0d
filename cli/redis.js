// @ts-check
'use strict';

// Connections to brokers, made with the Redis client of `@imqueue/core`.

const { readFileSync, realpathSync } = require('node:fs');
const { createRequire } = require('node:module');
const { join } = require('node:path');

const { oneLine } = require('../lib/logger.js');
const { guardParser } = require('../lib/compat/connection.js');
const { probeTcp } = require('../lib/probe-tcp.js');
const { withTimeout } = require('../lib/time.js');

/** How long a broker may take to accept a connection, and to answer. */
const LIMIT_MS = 1500;

/** How services connect: `username`, `password`, and `tls` as `tls.connect()` takes it. */
/** @typedef {{ username?: string, password?: string, tls?: object }} Access */

/**
 * Errors of brokers: a pattern for the text of the system or of Redis, a code that never changes,
 * and our text.
 *
 * @type {[RegExp, string, string][]}
 */
const PROBLEMS = [
    [/ECONNREFUSED/, 'refused', 'refuses connections'],
    [/ENOTFOUND|EAI_AGAIN/, 'unknownHost', 'unknown host name'],
    [/EHOSTUNREACH|ENETUNREACH/, 'unreachable', 'unreachable'],
    [/ETIMEDOUT|timed out/, 'timeout', 'no answer'],
    [/^NOAUTH/, 'passwordMissing', 'needs a password'],
    [/^WRONGPASS|invalid password/, 'passwordWrong', 'wrong password'],
    [/^NOPERM/, 'forbidden', 'this Redis user lacks a permission'],
    [/^DENIED/, 'protected', 'accepts connections only from its own host'],
    [/^MISCONF/, 'cannotSave', 'cannot save its data'],
    [/^LOADING/, 'loading', 'is loading its data'],
    [/^ERR max number of clients/, 'full', 'accepts no more connections'],
    [/certificate|SSL|TLS|altnames/i, 'tls', 'TLS failed'],
    [/^this is no Redis|^Protocol error/, 'noRedis', 'this is no Redis'],
    [/ECONNRESET|EPIPE|closed/, 'closed', 'closes connections'],
];

/** An error of a broker. `reason` is the original text. */
class BrokerError extends Error {
    /** @param {any} cause */
    constructor(cause) {
        const reason = oneLine(String(cause?.message ?? cause));
        const [, code, words] = PROBLEMS.find(([pattern]) => {
            return pattern.test(reason) || pattern.test(cause?.code);
        }) ?? [undefined, 'other', reason];

        super(words, { cause });
        this.code = code;
        this.reason = reason;
    }
}

/** A connection to one broker. */
class Connection {
    #client;
    /** @type {any} */
    #error;

    /**
     * @param {any} Redis - the class of `ioredis`
     * @param {{ host: string, port: number }} endpoint
     * @param {object} [tls]
     */
    constructor(Redis, { host, port }, tls) {
        this.#client = new Redis({
            host,
            port,
            tls,
            commandTimeout: LIMIT_MS,
            connectTimeout: LIMIT_MS,
            enableReadyCheck: false,
            lazyConnect: true,
            maxRetriesPerRequest: 0,
            retryStrategy: () => null,
        });
        this.#client.on('error', (/** @type {any} */ error) => {
            this.#error ??= error;
        });
        guardParser(this.#client);
    }

    /**
     * Connects as services do.
     *
     * @param {any} Redis
     * @param {{ host: string, port: number }} endpoint
     * @param {Access} access
     * @throws {BrokerError}
     */
    static async open(Redis, endpoint, { username, password, tls }) {
        const connection = new Connection(Redis, endpoint, tls);
        try {
            await connection.#connect();
            // Not by the client, which prints a warning if Redis has no password.
            if (password !== undefined) {
                await connection.#authenticate(username, password);
            }
            return connection;
        } catch (/** @type {any} */ error) {
            connection.close();
            // Redis says why it refuses a connection, but the client hides this.
            const reason = error.code === 'closed' && (await probeTcp(endpoint));
            throw reason ? new BrokerError(reason) : error;
        }
    }

    /** Whether the connection still works. */
    get isOpen() {
        return this.#client.status === 'ready';
    }

    /**
     * Sends a command and returns the answer.
     *
     * @param {...(string | number)} command
     * @returns {Promise<any>}
     * @throws {BrokerError}
     */
    async ask(...command) {
        try {
            return await this.#client.call(...command);
        } catch (error) {
            throw new BrokerError(this.#error ?? error);
        }
    }

    /** Sends a command that is answered with a number. */
    async askNumber(/** @type {(string | number)[]} */ ...command) {
        const answer = await this.ask(...command);
        if (!Number.isInteger(answer)) {
            throw new BrokerError('this is no Redis');
        }
        return answer;
    }

    /** Resolves if it answers. */
    async ping() {
        if ((await this.ask('PING')) !== 'PONG') {
            throw new BrokerError('this is no Redis');
        }
    }

    close() {
        this.#client.disconnect();
    }

    async #connect() {
        try {
            const connected = this.#client.connect().then(() => true);
            if (!(await withTimeout(LIMIT_MS, connected))) {
                throw new Error('timed out');
            }
        } catch (error) {
            throw new BrokerError(this.#error ?? error);
        }
    }

    async #authenticate(
        /** @type {string | undefined} */ username,
        /** @type {string} */ password,
    ) {
        try {
            await this.ask('AUTH', ...(username === undefined ? [] : [username]), password);
        } catch (/** @type {any} */ error) {
            // A broker without a password is no error: services can use it.
            if (!/without any password|no password is set/.test(error.reason)) {
                // An error may repeat the command, and with it the password.
                throw error.code === 'other' ? new BrokerError('AUTH failed') : error;
            }
        }
    }
}

/**
 * Finds the `@imqueue/core` that services use: that of `@imqueue/rpc` in the folder where the command
 * was started, or the one beside this package.
 *
 * @returns {{ Redis: any, version: string } | undefined} the class of `ioredis`, and the version of core
 */
function findCore() {
    for (const start of [join(process.cwd(), 'node_modules', '@imqueue', 'rpc'), __dirname]) {
        const folders = createRequire(join(start, 'index.js')).resolve.paths('@imqueue/core') ?? [];
        for (const folder of folders) {
            try {
                const description = realpathSync(join(folder, '@imqueue', 'core', 'package.json'));
                const { Redis } = createRequire(description)('ioredis');
                return { Redis, version: JSON.parse(readFileSync(description, 'utf8')).version };
            } catch {
                // It is not in this folder.
            }
        }
    }
    return undefined;
}

module.exports = { Connection, findCore };
