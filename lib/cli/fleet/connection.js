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
 * @property {string} [primaryAddress] - the primary's IP address, if `host` resolves to several
 * @property {string} [serverName] - the name on the broker's certificate. Defaults to `host`
 * @property {import('../../discovery/broker-entry.js').Credentials} [credentials] - from the
 *     broker's URL. These replace both the default username and the default password
 * @property {boolean} [usesTls] - whether the broker has a `rediss://` URL
 */

/**
 * @typedef {{ username?: string, password?: string,
 *     tls?: import('../../transport/tls.js').TlsSettings }} Access - the defaults for all brokers
 */

const TIMEOUT_MS = 2000;

const NEEDS_HASH_TAG = 'is in cluster mode, so the prefix must be a hash tag, such as "{imq}"';

const UNKNOWN_COMMAND = /(unknown|unsupported) (sub|Redis )?command/i;

/** __test__/support/fixtures/hidden-characters.json keeps this in sync with the Rust code. */
const HIDDEN_CHARACTER = /[\p{Cc}\p{Default_Ignorable_Code_Point}\ufffd]|[^\S ]|^ | $/u;

/** Before Redis 7, errors from commands inside a script have this prefix. */
const SCRIPT_ERROR_PREFIX = /^ERR Error running script \(.*?\): (@user_script: ?\d+: )+-?/;

/**
 * Maps Redis and system errors to our fault codes and messages.
 * __test__/support/fixtures/redis-errors.json keeps the patterns in sync with the Rust code.
 *
 * @type {[RegExp, string, string][]}
 */
const FAULTS = [
    [/^NOAUTH/, 'passwordMissing', 'needs a password'],
    [/^WRONGPASS|invalid password/, 'passwordWrong', 'rejected the username or password'],
    [/^NOPERM|^(ERR )?(The user executing|ACL)/, 'forbidden', 'forbids COMMAND'],
    [UNKNOWN_COMMAND, 'forbidden', 'forbids COMMAND'],
    [/^DENIED/, 'protected', 'is in protected mode'],
    [/^OOM/, 'memoryFull', 'is out of memory'],
    [/^MISCONF/, 'cannotSave', 'is rejecting writes because it cannot save to disk'],
    [/^READONLY|^MASTERDOWN/, 'replica', 'is a replica'],
    [/^NOREPLICAS/, 'noReplicas', 'is rejecting writes because it has too few replicas'],
    [
        /^CLUSTERDOWN|^MOVED|^ASK /,
        'cluster',
        'is a Redis Cluster node that does not serve these keys',
    ],
    [/^CROSSSLOT/, 'hashTagMissing', NEEDS_HASH_TAG],
    [/^this is Sentinel/, 'sentinel', 'is a Sentinel, which holds no queues'],
    [/^ERR timeout is not an integer/, 'redisTooOld', 'is running a Redis version older than 6.0'],
    [/^WRONGTYPE/, 'wrongType', 'has a key of the wrong type'],
    [/^LOADING/, 'loading', 'is loading its data'],
    [/^ERR max number of clients/, 'maxClients', 'has reached its connection limit'],
    [/ECONNREFUSED/, 'refused', 'is refusing connections'],
    [/ENOTFOUND|EAI_AGAIN/, 'unknownHost', 'has a hostname that does not resolve'],
    [/EHOSTUNREACH|ENETUNREACH/, 'unreachable', 'is unreachable'],
    [/^no long reply/, 'largePackets', 'responds to short commands, but large packets are lost'],
    [/^no write/, 'writesPaused', 'responds to reads but not writes'],
    [/ETIMEDOUT|^no answer/, 'timeout', 'is not responding'],
    [/\b(certificate|SSL|TLS|altnames)\b/i, 'tls', 'failed the TLS handshake: REASON'],
    [/^this is not a Redis/, 'noRedis', 'is not a Redis server'],
    [/ECONNRESET|EPIPE|closed/, 'closed', 'closed the connection'],
];

/** The prelude for our Lua scripts. Unlike `redis.call`, `call` reports which command failed. */
const LUA_CALL = `
local function call(command, ...)
  local reply = redis.pcall(command, ...)
  if type(reply) == 'table' and reply.err then
    error(command .. ' fails: <' .. reply.err .. '>', 0)
  end
  return reply
end`;

/** A broker failure. The message is worded to follow the broker's address. */
class BrokerError extends Error {
    constructor(/** @type {any} */ cause, command = 'a command') {
        const whole = String(cause.message || cause.code || cause);
        const [, inScript, inner = whole] =
            /\b([A-Z]{1,20}) fails: <([^>]{1,500})>/.exec(whole) ?? [];
        const reason = oneLine(inner.replace(SCRIPT_ERROR_PREFIX, ''));
        const [, code = 'other', text = 'failed COMMAND: REASON'] =
            FAULTS.find(([pattern]) => pattern.test(reason)) ?? [];

        // An error reply to AUTH may echo the password.
        const isReply = cause.name === 'ReplyError';
        const shown = isReply && command === 'AUTH' ? 'an error reply' : reason;

        super(text.replace('COMMAND', inScript ?? command).replace('REASON', () => shown));
        this.code = code;
        /** Whether Redis replied with an error, which means that the connection still works. */
        this.isReply = isReply;
        /**
         * Whether the command doesn't exist, either because Redis is too old or it was disabled.
         */
        this.isUnknownCommand = UNKNOWN_COMMAND.test(reason);
    }
}

/** A single connection that never reconnects. Its methods reject with a `BrokerError`. */
class Connection {
    /**
     * Why the connection closed. ioredis leaves this out when it rejects pending commands.
     *
     * @type {Error | undefined}
     */
    #error;

    constructor(/** @type {Endpoint} */ endpoint, /** @type {Access} */ { tls }) {
        const { host, port, primaryAddress, serverName = host, usesTls } = endpoint;
        // Providers route connections by server name (SNI), which Node.js doesn't send by default.
        const servername = isIP(serverName) ? undefined : serverName;

        // Pass the host as an option. ioredis would parse a positional argument as a URL, which
        // fails for IPv6 addresses.
        this.client = new Redis({
            disableClientInfo: true,
            enableReadyCheck: false,
            host: primaryAddress ?? host,
            lazyConnect: true,
            port,
            // RESP3 would start with a HELLO, which has to carry the password.
            protocol: 2,
            retryStrategy: null,
            tls: tls?.isOn || usesTls ? { servername, ...tls?.options } : undefined,
        });
        this.client.on('error', error => (this.#error ??= error));
        this.client.on('connect', () => guardParser(this.client));
    }

    static async open(/** @type {Endpoint} */ endpoint, /** @type {Access} */ access) {
        const connection = new Connection(endpoint, access);
        try {
            await connection.#settle(connection.client.connect());
            await connection.#authenticate(endpoint.credentials ?? access);
            await connection.ping();
            return connection;
        } catch (/** @type {any} */ error) {
            connection.close();
            // Redis sends a reason before it drops a new connection, but ioredis can lose it. Try
            // to read it from a plain socket.
            const cause = ['closed', 'other'].includes(error.code) && (await probeTcp(endpoint));
            throw cause ? new BrokerError(cause) : error;
        }
    }

    get isOpen() {
        return this.client.status === 'ready';
    }

    /**
     * Sends a command and resolves with the reply. `command` can include a subcommand, as in
     * `'CLIENT LIST'`.
     *
     * @type {(command: string, ...args: (string | number | Buffer)[]) => Promise<any>}
     */
    execute = (command, ...args) => {
        const [name, ...words] = command.toLowerCase().split(' ');
        const { stream } = this.client;

        // A poll sends hundreds of commands in one tick. Coalesce them, since separate writes would
        // cost more than the commands themselves.
        if (!stream.writableCorked) {
            stream.cork();
            process.nextTick(() => stream.uncork());
        }
        return this.#settle(this.client.call(name, ...words, ...args), command);
    };

    /**
     * Runs a command and returns buffers, so that binary data stays intact.
     *
     * @type {(command: string, ...args: (string | number)[]) => Promise<any>}
     */
    buffers = (command, ...args) =>
        this.#settle(this.client.callBuffer(command.toLowerCase(), ...args), command);

    async ping() {
        // A Redis that can't save rejects PING but is still readable. Core's ACL also omits PING.
        const reply = await this.execute('PING').catch(fallback('PONG', 'cannotSave', 'forbidden'));
        if (reply !== 'PONG') {
            throw new BrokerError('this is not a Redis server');
        }
    }

    close() {
        this.client.disconnect();
    }

    /** We send AUTH ourselves, because ioredis prints a warning if no password is needed. */
    async #authenticate(/** @type {Access} */ { username, password }) {
        if (username || password) {
            const args = [...(username ? [username] : []), password ?? ''];
            const reply = this.client.call('auth', ...args).catch(error => {
                if (!/without any password|no password is set/.test(error.message)) {
                    throw error;
                }
            });
            await this.#settle(reply, 'AUTH').catch(error => {
                const [name] =
                    Object.entries({ password, username }).find(([, value]) =>
                        HIDDEN_CHARACTER.test(value ?? ''),
                    ) ?? [];

                if (name && error.code === 'passwordWrong') {
                    error.message += `. The ${name} has a hidden character, such as a line ending or a byte order mark`;
                }
                throw error;
            });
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
 * Closes the connection on a reply that ioredis can't parse or handle. It would rethrow some of
 * these errors on the next tick, which crashes the process. Anyone can announce a server that isn't
 * Redis, so we have to expect malformed replies.
 *
 * ioredis has no public hook for this, which is why package.json pins its minor version.
 */
function guardParser(/** @type {any} */ { dataHandler, stream }) {
    dataHandler.returnFatalError = () => stream.destroy(new Error('this is not a Redis server'));
    dataHandler.dispatch = (/** @type {() => void} */ handleReply) => handleReply();
}

/**
 * Returns a `catch` handler that falls back to `value` for these error codes and rethrows the rest.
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
 * Returns a `catch` handler that replaces a timeout with a more specific cause. Only use it when
 * the broker has just responded to another command.
 */
function timeoutMeans(/** @type {string} */ cause) {
    return (/** @type {BrokerError} */ error) => {
        throw error.code === 'timeout' ? new BrokerError(cause) : error;
    };
}

exports.BrokerError = BrokerError;
exports.Connection = Connection;
exports.LUA_CALL = LUA_CALL;
exports.NEEDS_HASH_TAG = NEEDS_HASH_TAG;
exports.fallback = fallback;
exports.timeoutMeans = timeoutMeans;
