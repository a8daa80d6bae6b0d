'use strict';

// `doctor`'s round-trip checks, which run the transport's commands on keys that no service reads.
//
// A rejected command is only an error if the transport depends on it (see docs/acl.md).
// __test__/system/monitoring/servers.release.spec.js compares each verdict with what real
// services can do.

const { randomUUID } = require('node:crypto');
const { setTimeout: sleep } = require('node:timers/promises');

const { Connection, LUA_CALL, timeoutMeans } = require('../../fleet/connection.js');
const { error, warning } = require('../../fleet/problems.js');
const { isOlder, stockCommands } = require('./core.js');

/** @typedef {import('../../fleet/connection.js').BrokerError} BrokerError */
/** @typedef {import('./checks.js').Outcome} Outcome */
/** @typedef {import('./core.js').Command} Command */
/** @typedef {(probe: Probe) => AsyncGenerator<Outcome>} Test - throws a `BrokerError` */

/**
 * @typedef {object} Probe
 * @property {Connection['execute']} execute
 * @property {Connection} subscriber
 * @property {string} key - a queue key that's unique to this test
 * @property {import('../../options.js').Settings} settings
 * @property {Set<string>} [channels] - the kinds of connections in use, if CLIENT LIST is allowed
 * @property {string} [coreVersion] - unless core isn't installed here
 * @property {string} [version] - the Redis version, if INFO is allowed
 */

const TTL_MS = 10_000;
const DELAY_MS = 20;

/** The timeout for blocking pops. It's fractional like the transport's, which needs Redis 6.0. */
const BLOCK_SECONDS = 0.01;

/** The first version with LMOVE and BLMOVE. */
const OLDEST_FOR_LEASES = '6.2';

/** Spans several network packets, to detect links that drop large ones. */
const LARGE_PAYLOAD = 'x'.repeat(10_000);

const MOVE_DUE = `${LUA_CALL}
    local due = call('ZRANGEBYSCORE', KEYS[1], 0, 1)
    if #due == 0 then return end
    call('LPUSH', KEYS[2], unpack(due))
    redis.pcall('PEXPIRE', KEYS[2], ${TTL_MS})
    call('ZREMRANGEBYSCORE', KEYS[1], 0, 1)`;

/** @type {Test} */
async function* message({ execute, key }) {
    await execute('BRPOP', key, BLOCK_SECONDS).catch(timeoutMeans('no write'));
    await push(execute, key, LARGE_PAYLOAD).catch(timeoutMeans('no long reply'));
    if (!(await receives(execute, key, LARGE_PAYLOAD).catch(timeoutMeans('no long reply')))) {
        yield notDelivered('a message');
    }
}

/** @type {Test} */
async function* delayedMessage({ execute, key }) {
    const keys = [`${key}:delayed`, key];

    await Promise.all([execute('ZADD', keys[0], 1, key), expire(execute, keys[0])]);
    await execute('EVAL', MOVE_DUE, 2, ...keys).catch(async rejection => {
        // An ACL may allow scripts only by their hash.
        const hash = await execute('SCRIPT LOAD', MOVE_DUE).catch(() => Promise.reject(rejection));
        await execute('EVALSHA', hash, 2, ...keys);
    });
    if (!(await receives(execute, key, key))) {
        yield notDelivered('a message');
    }
}

/** @type {Test} */
async function* event({ execute, key, subscriber }) {
    await subscriber.execute('SUBSCRIBE', key);
    if (!(await receivesEvent(subscriber, 'message', key, () => execute('PUBLISH', key, key)))) {
        yield notDelivered('an event');
    }
}

/**
 * Tests the lease commands. Leases are optional, so a rejection is only an error if a connected
 * service uses them or `--at-least-once` is set.
 *
 * @type {Test}
 */
async function* leasedMessage({ channels, execute, key, settings, version }) {
    const lease = `${key}:lease`;

    try {
        await execute('BLMOVE', key, lease, 'RIGHT', 'LEFT', BLOCK_SECONDS);
        await push(execute, key, key);
        const [leased] = await Promise.all([
            execute('LMOVE', key, lease, 'RIGHT', 'LEFT'),
            expire(execute, lease),
        ]);
        await execute('DEL', lease);
        if (leased !== key) {
            yield notDelivered('a message');
        }
    } catch (/** @type {any} */ fault) {
        if (!fault.isReply) {
            throw fault;
        }
        const isUsed = channels?.has('leases') || channels?.has('writer+outbox');
        const report = settings.atLeastOnce || isUsed ? error : warning;

        if (fault.isUnknownCommand && version && isOlder(version, OLDEST_FOR_LEASES)) {
            const needed = `leases need ${OLDEST_FOR_LEASES} or newer`;
            yield report('redisTooOld', `is running Redis ${version}, but ${needed}`);
        } else {
            const { code, message: text } = explain(fault, version);
            const isCommand = fault.code === 'forbidden';
            yield report(code, isCommand ? `${text}, which leases need` : text);
        }
    }
}

/**
 * Tests the optional commands. Without them, the transport loses some features or speed, but still
 * delivers messages.
 *
 * @type {Test}
 */
async function* optionalCommands({ channels, execute, key, settings }) {
    /** @type {[use: string, ...commands: Command[]][]} */
    const uses = [
        ['for batching and counting failures', ['EVAL', 'return 1', 0]],
        ['for queueLength() and atLeastOnce', ['LLEN', key], ['EXISTS', key]],
        ['for cleanup', ['CLIENT SETNAME', `${key}:writer`], ...clientList(channels), ['SCAN', 0]],
    ];
    const lacks = [];

    if (settings.atLeastOnce || channels?.has('writer+outbox')) {
        uses.push([
            'to move messages off a broker that nobody reads',
            ['SET', `${key}:reader-presence`, '', 'PX', TTL_MS],
            ['EXISTS', `${key}:reader-presence`],
            ['EVAL', 'return 1', 0],
            ['LPOS', key, key],
            ['LREM', key, 1, key],
        ]);
    }
    for (const [use, ...commands] of uses) {
        const rejected = await findRejected(execute, commands);
        lacks.push(...(rejected.length > 0 ? [`${rejected.join(', ')} (${use})`] : []));
    }
    if (lacks.length > 0) {
        yield warning('optionalCommand', `rejects ${lacks.join('; ')}`);
    }
}

/**
 * Tests what stock services (core without our transport) need. They elect a watcher, which listens
 * for expiry events.
 *
 * @type {Test}
 */
async function* stockService({ channels, coreVersion, execute, key, settings, subscriber }) {
    // The timer's key mustn't end in ":ttl", or a real watcher would go looking for our message.
    const timer = `${key}:timer`;
    const patterns = ['__keyevent@0__:expired', `${settings.prefix}:delayed:*`];
    const rejected = await findRejected(subscriber.execute, [['PSUBSCRIBE', ...patterns]]);
    const isNotified = await receivesEvent(subscriber, 'pmessage', timer, async () => {
        rejected.push(...(await findRejected(execute, [['SET', timer, '', 'PX', DELAY_MS, 'NX']])));
        await sleep(2 * DELAY_MS);
        // With many keys, Redis can be slow to notice that one has expired. Accessing it forces the
        // check.
        rejected.push(...(await findRejected(execute, [['EXISTS', timer]])));
    });

    if (!isNotified && rejected.length === 0) {
        yield warning(
            'keyspaceEvents',
            'has expiry events turned off, which only affects stock services',
        );
    }
    const [others] = await Promise.all([
        findRejected(execute, [
            ...stockCommands(coreVersion, key, BLOCK_SECONDS),
            ...clientList(channels),
        ]),
        expire(execute, `${key}:lock`),
    ]);
    rejected.push(...others);
    if (rejected.length > 0) {
        const core = coreVersion ? `core ${coreVersion}` : 'the latest core';

        yield warning(
            'stockCommand',
            `rejects ${rejected.join(', ')}, which stock services need on ${core}`,
        );
    }
}

/**
 * Only tries CLIENT LIST if it failed during the poll, since the reply can run to megabytes.
 *
 * @returns {Command[]}
 */
function clientList(/** @type {Probe['channels']} */ channels) {
    return channels ? [] : [['CLIENT LIST']];
}

/** Pipelines the commands, and resolves with the names of those that Redis rejected. */
async function findRejected(
    /** @type {Probe['execute']} */ execute,
    /** @type {Command[]} */ commands,
) {
    const names = commands.map(([name, ...args]) =>
        execute(name, ...args).then(
            () => [],
            // Core falls back to BRPOP if Redis lacks BLMPOP, but not if an ACL forbids it.
            fault => (name === 'BLMPOP' && fault.isUnknownCommand ? [] : ifRejected([name])(fault)),
        ),
    );
    return (await Promise.all(names)).flat();
}

/**
 * Returns a `catch` handler that falls back to `value` for any error reply. We don't match on the
 * message, because every provider words it differently.
 *
 * @type {<T>(value: T) => (fault: BrokerError) => T}
 */
function ifRejected(value) {
    return fault => {
        if (!fault.isReply) {
            throw fault;
        }
        return value;
    };
}

/**
 * Sets a TTL so that a test key is cleaned up even if `doctor` is killed. Our transport doesn't
 * need PEXPIRE, so it's fine if Redis rejects it.
 */
function expire(/** @type {Probe['execute']} */ execute, /** @type {string} */ key) {
    return execute('PEXPIRE', key, TTL_MS).catch(ifRejected(0));
}

/** @type {(execute: Probe['execute'], key: string, text: string) => Promise<unknown>} */
function push(execute, key, text) {
    return Promise.all([execute('LPUSH', key, text), expire(execute, key)]);
}

/** @type {(execute: Probe['execute'], key: string, text: string) => Promise<boolean>} */
async function receives(execute, key, text) {
    return (await execute('BRPOP', key, BLOCK_SECONDS))?.[1] === text;
}

/**
 * @type {(subscriber: Connection, type: string, text: string, send: () => Promise<void>) =>
 *     Promise<boolean>}
 */
async function receivesEvent(subscriber, type, text, send) {
    let isReceived = false;

    subscriber.client.on(type, (...args) => (isReceived ||= args.at(-1) === text));
    await send();
    // Any reply to PING, even an error, arrives after the events that were published before it.
    await subscriber.execute('PING').catch(ifRejected(''));
    return isReceived;
}

function notDelivered(/** @type {string} */ what) {
    return error('notDelivered', `accepted ${what} but did not deliver it`);
}

/**
 * Turns a fault into a finding's code and message. Missing commands get their own code, since
 * changing the ACL wouldn't help.
 */
function explain(/** @type {BrokerError} */ fault, /** @type {string | undefined} */ version) {
    if (fault.code === 'redisTooOld' && version) {
        return {
            code: fault.code,
            message: `is running Redis ${version}, but services need 6.0 or newer`,
        };
    }
    return fault.isUnknownCommand
        ? { code: 'missingCommand', message: fault.message.replace('forbids', 'lacks') }
        : { code: fault.code ?? 'other', message: fault.message };
}

/**
 * Runs a test on fresh connections, to see the broker as a newly started service would.
 *
 * @param {Test} test
 * @param {import('../../fleet/broker.js').ObservedBroker} broker
 * @param {import('./checks.js').Facts} facts
 * @returns {AsyncGenerator<Outcome>}
 */
async function* roundTrip(test, { endpoint, evicts, reading }, { coreVersion, settings }) {
    const key = `${settings.prefix}:doctor:${randomUUID()}`;
    const version = reading.info?.redis_version;
    /** @type {Connection | undefined} */
    let writer;
    let subscriber;

    try {
        writer = await Connection.open(endpoint, settings.access);
        subscriber = await Connection.open(endpoint, settings.access);
        // Core's `cleanup` option deletes keys that don't have a matching connection name.
        await writer.execute('CLIENT SETNAME', `${key}:writer`).catch(ifRejected(''));
        const probe = {
            channels: reading.channels,
            coreVersion,
            execute: writer.execute,
            key,
            settings,
            subscriber,
            version,
        };

        for await (const outcome of test(probe)) {
            const isLoss = typeof outcome !== 'string' && outcome.code === 'notDelivered';
            const hasEvicted = evicts && Number(reading.info?.evicted_keys) > 0;
            yield isLoss && hasEvicted ? 'may have evicted the test keys' : outcome;
        }
    } catch (/** @type {any} */ fault) {
        const { code, message: text } = explain(fault, version);
        yield error(code, text);
    } finally {
        // Delete the keys individually, since cluster mode can reject multi-key commands.
        const keys = ['', ':delayed', ':lease', ':lock', ':reader-presence'].map(
            suffix => key + suffix,
        );

        await Promise.allSettled(keys.map(testKey => writer?.execute('DEL', testKey)));
        writer?.close();
        subscriber?.close();
    }
}

module.exports = {
    delayedMessage,
    event,
    leasedMessage,
    message,
    optionalCommands,
    roundTrip,
    stockService,
};
