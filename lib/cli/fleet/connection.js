// @ts-check
'use strict';

const { isIP } = require('node:net');
const { Redis } = require('ioredis');

const { oneLine } = require('../../util/logger.js');
const { probeTcp } = require('./probe-tcp.js');
const { withTimeout } = require('../../util/time.js');

/**
 * @typedef {object} Endpoint
 * @property {string} host
 * @property {number} port
 * @property {string} [primaryAddress] - the address that leads to the primary, if `host` is a name
 *     with several addresses
 * @property {string} [serverName] - the name in the broker's certificate, if that name is not
 *     `host`
 * @property {import('../../discovery/broker-entry.js').Login} [login] - the login in the broker's
 *     URL, which replaces the common login as a whole
 * @property {boolean} [usesTls] - whether the broker's URL has the scheme `rediss`
 */

/**
 * @typedef {{ username?: string, password?: string, tls?: import('../../transport/tls.js').TlsSettings }}
 *     Access - the login and the TLS settings for all brokers
 */

const TIMEOUT_MS = 2000;

const NEEDS_HASH_TAG = 'is in cluster mode, so the prefix must be a hash tag, such as "{imq}"';

const UNKNOWN_COMMAND = /(unknown|unsupported) (sub|Redis )?command/i;

/** Before Redis 7, this precedes the error of a command inside a script. */
const SCRIPT_ERROR_PREFIX = /^ERR Error running script \(.*?\): (@user_script: ?\d+: )+-?/;

/**
 * The known faults: a pattern for the error of Redis or of the system, our code, and our text.
 * `__test__/fixtures/redis-errors.json` keeps these in line with the Rust code.
 *
 * @type {[RegExp, string, string][]}
 */
const FAULTS = [
    [/^NOAUTH/, 'passwordMissing', 'needs a password'],
    [/^WRONGPASS|invalid password/, 'passwordWrong', 'rejected the username or password'],
    [/^NOPERM|^(ERR )?(The user executing|ACL)/, 'forbidden', 'forbids COMMAND'],
    [UNKNOWN_COMMAND, 'forbidden', 'forbids COMMAND'],
    [/^DENIED/, 'protected', 'is in protected mode'],
    [/^OOM/, 'memoryFull', 'is full (maxmemory)'],
    [/^MISCONF/, 'cannotSave', 'cannot save, and refuses writes'],
    [/^READONLY|^MASTERDOWN/, 'replica', 'is a replica'],
    [/^NOREPLICAS/, 'noReplicas', 'has too few replicas, and refuses writes'],
    [
        /^CLUSTERDOWN|^MOVED|^ASK /,
        'cluster',
        'is a Redis Cluster node that does not serve these keys',
    ],
    [/^CROSSSLOT/, 'hashTagMissing', NEEDS_HASH_TAG],
    [/^this is Sentinel/, 'sentinel', 'is a Sentinel, which holds no queues'],
    [/^ERR timeout is not an integer/, 'redisTooOld', 'is older than Redis 6.0'],
    [/^WRONGTYPE/, 'wrongType', 'has a key of the wrong type'],
    [/^LOADING/, 'loading', 'is loading its data'],
    [/^ERR max number of clients/, 'maxClients', 'has reached its connection limit'],
    [/ECONNREFUSED/, 'refused', 'refuses connections'],
    [/ENOTFOUND|EAI_AGAIN/, 'unknownHost', 'has an unknown host name'],
    [/EHOSTUNREACH|ENETUNREACH/, 'unreachable', 'is unreachable'],
    [/^no long reply/, 'largePackets', 'answers short commands, but large packets do not arrive'],
    [/^no write/, 'writesPaused', 'answers reads but not writes'],
    [/ETIMEDOUT|^no answer/, 'timeout', 'is not responding'],
    [/certificate|SSL|TLS|altnames/i, 'tls', 'failed the TLS handshake: REASON'],
    [/^this is not a Redis|^Protocol error/, 'noRedis', 'is not a Redis server'],
    [/ECONNRESET|EPIPE|closed/, 'closed', 'closed the connection'],
];

/**
 * The start of each Lua script. Defines the function `call`, whose error names the failed command.
 * The error of `redis.call` does not.
 */
const LUA_CALL = `
local function call(command, ...)
  local reply = redis.pcall(command, ...)
  if type(reply) == 'table' and reply.err then
    error(command .. ' fails: <' .. reply.err .. '>', 0)
  end
  return reply
end`;

/**
 * A failure of a broker. The message continues a sentence that begins with the broker's address.
 */
class BrokerError extends Error {
    constructor(/** @type {any} */ cause, command = 'a command') {
        const whole = String(cause.message || cause.code || cause);
        const [, inScript, inner = whole] =
            /\b([A-Z]{1,20}) fails: <([^>]{1,500})>/.exec(whole) ?? [];
        const reason = oneLine(inner.replace(SCRIPT_ERROR_PREFIX, ''));
        const [, code = 'other', text = 'failed COMMAND: REASON'] =
            FAULTS.find(([pattern]) => pattern.test(reason)) ?? [];

        // A reply to AUTH may repeat the password.
        const isReply = cause.name === 'ReplyError';
        const shown = isReply && command === 'AUTH' ? 'an error reply' : reason;

        super(text.replace('COMMAND', inScript ?? command).replace('REASON', () => shown));
        this.code = code;
        /** Whether the error is a reply of Redis. The connection then still works. */
        this.isReply = isReply;
        /**
         * Whether Redis lacks the command, because Redis is too old, or the command was removed.
         */
        this.isUnknownCommand = UNKNOWN_COMMAND.test(reason);
    }
}

/** One connection, which is never reopened. All methods reject with a `BrokerError`. */
class Connection {
    /**
     * Why the connection closed. ioredis rejects the commands without that reason.
     *
     * @type {Error | undefined}
     */
    #error;

    constructor(/** @type {Endpoint} */ endpoint, /** @type {Access} */ { tls }) {
        const { host, port, primaryAddress, serverName = host, usesTls } = endpoint;
        // Providers tell their servers apart by this name (SNI), which Node.js does not send by
        // default.
        const servername = isIP(serverName) ? undefined : serverName;

        // The host goes into the options. ioredis would read a separate argument as a URL, and
        // refuse an IPv6 address.
        this.client = new Redis({
            disableClientInfo: true,
            enableReadyCheck: false,
            host: primaryAddress ?? host,
            lazyConnect: true,
            port,
            retryStrategy: null,
            tls: tls?.isOn || usesTls ? { servername, ...tls?.options } : undefined,
        });
        this.client.on('error', error => (this.#error ??= error));
        this.client.on('connect', () => guardParser(this.client.stream));
    }

    static async open(/** @type {Endpoint} */ endpoint, /** @type {Access} */ access) {
        const connection = new Connection(endpoint, access);
        try {
            await connection.#settle(connection.client.connect());
            await connection.#authenticate(endpoint.login ?? access);
            await connection.ping();
            return connection;
        } catch (/** @type {any} */ error) {
            connection.close();
            // Redis sends a reason before closing a new connection, but ioredis may lose that
            // reason. A plain TCP connection can read the reason.
            const cause = ['closed', 'other'].includes(error.code) && (await probeTcp(endpoint));
            throw cause ? new BrokerError(cause) : error;
        }
    }

    get isOpen() {
        return this.client.status === 'ready';
    }

    /**
     * Sends a Redis command, and resolves with the reply. `command` may have several words, such as
     * `'CLIENT LIST'`.
     *
     * @type {(command: string, ...args: (string | number | Buffer)[]) => Promise<any>}
     */
    execute = (command, ...args) => {
        const [name, ...words] = command.toLowerCase().split(' ');
        const { stream } = this.client;

        // A poll sends hundreds of commands at once. One write for each would cost more than the
        // commands themselves.
        if (!stream.writableCorked) {
            stream.cork();
            process.nextTick(() => stream.uncork());
        }
        return this.#settle(this.client.call(name, ...words, ...args), command);
    };

    /**
     * Reads a part of a list as buffers, so that no byte is changed.
     *
     * @type {(key: string, start: number, stop: number) => Promise<any>}
     */
    range = (key, start, stop) =>
        this.#settle(this.client.lrangeBuffer(key, start, stop), 'LRANGE');

    async ping() {
        // A Redis that cannot save refuses PING, but can still be read. The ACL of core has no
        // PING.
        const reply = await this.execute('PING').catch(fallback('PONG', 'cannotSave', 'forbidden'));
        if (reply !== 'PONG') {
            throw new BrokerError('this is not a Redis server');
        }
    }

    close() {
        this.client.disconnect();
    }

    /**
     * Sends AUTH. The login of ioredis is not used, because ioredis prints a warning if Redis needs
     * no password.
     */
    async #authenticate(/** @type {Access} */ { username, password }) {
        if (username || password) {
            const args = [...(username ? [username] : []), password ?? ''];
            const reply = this.client.call('auth', ...args).catch(error => {
                if (!/without any password|no password is set/.test(error.message)) {
                    throw error;
                }
            });
            await this.#settle(reply, 'AUTH');
        }
    }

    async #settle(/** @type {Promise<unknown>} */ reply, command = 'to connect') {
        const boxed = reply.then(value => ({ value }));
        const settled = await withTimeout(TIMEOUT_MS, boxed).catch(error => {
            throw new BrokerError(this.#error ?? error, command);
        });
        if (!settled) {
            throw new BrokerError('no answer');
        }
        return settled.value;
    }
}

/**
 * Anybody can announce a server that is no Redis. Some replies make the parser of ioredis throw,
 * which would end the process. This guard closes the connection instead.
 */
function guardParser(/** @type {import('node:net').Socket} */ socket) {
    const emit = socket.emit.bind(socket);

    socket.emit = (/** @type {string} */ event, /** @type {unknown[]} */ ...args) => {
        try {
            return emit(event, ...args);
        } catch (/** @type {any} */ error) {
            if (event !== 'data') {
                throw error;
            }
            socket.destroy(new Error(`this is not a Redis server: ${error.message}`));
            return true;
        }
    };
}

/**
 * Makes a handler for `catch` that returns `value` for an error with one of these codes, and throws
 * any other error.
 *
 * @type {<T>(value: T, ...codes: string[]) => (error: BrokerError) => T}
 */
function fallback(value, ...codes) {
    return error => {
        if (!codes.includes(error.code)) {
            throw error;
        }
        return value;
    };
}

/**
 * Makes a handler for `catch` that replaces a timeout with a more exact cause. Use the handler only
 * if the broker has just answered another command.
 */
function timeoutMeans(/** @type {string} */ cause) {
    return (/** @type {BrokerError} */ error) => {
        throw error.code === 'timeout' ? new BrokerError(cause) : error;
    };
}

module.exports = { BrokerError, Connection, LUA_CALL, NEEDS_HASH_TAG, fallback, timeoutMeans };
