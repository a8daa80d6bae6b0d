// @ts-check
'use strict';

// The `doctor` checks that send and receive. They run the transport's commands on keys that no
// service reads.
//
// A refused command is an error only if the transport needs that command. docs/acl.md lists the
// needed commands, and __test__/monitoring/servers.spec.js compares each verdict with real calls.

const { randomUUID } = require('node:crypto');
const { setTimeout: sleep } = require('node:timers/promises');

const { Connection, LUA_CALL, timeoutMeans } = require('../../fleet/connection.js');
const { error, warning } = require('../../fleet/problems.js');

/** @typedef {import('../../fleet/connection.js').BrokerError} BrokerError */
/** @typedef {import('./checks.js').Outcome} Outcome */
/** @typedef {Parameters<Connection['execute']>} Command */
/** @typedef {(probe: Probe) => AsyncGenerator<Outcome>} Test - throws a `BrokerError` */

/**
 * @typedef {object} Probe
 * @property {Connection['execute']} execute
 * @property {Connection} subscriber
 * @property {string} key - the key of a queue that only this test uses
 * @property {import('../../options.js').Settings} settings
 * @property {Set<string>} [channels] - the kinds of connections that the broker has, if CLIENT LIST
 *     is allowed
 * @property {string} [version] - the version of Redis, if INFO is allowed
 */

const TTL_MS = 10_000;
const DELAY_MS = 20;

/** The timeout of a blocking pop. As in the transport, the timeout is a fraction of a second. */
const BLOCK_SECONDS = 0.01;

/** The first version with LMOVE and BLMOVE. */
const OLDEST_FOR_LEASES = '6.2';

/** A text that is longer than one network packet, to find links that drop large packets. */
const LONG_TEXT = 'x'.repeat(10_000);

const MOVE_DUE = `${LUA_CALL}
    local due = call('ZRANGEBYSCORE', KEYS[1], 0, 1)
    if #due == 0 then return end
    call('LPUSH', KEYS[2], unpack(due))
    redis.pcall('PEXPIRE', KEYS[2], ${TTL_MS})
    call('ZREMRANGEBYSCORE', KEYS[1], 0, 1)`;

/** @type {Test} */
async function* message({ execute, key }) {
    await execute('BRPOP', key, BLOCK_SECONDS).catch(timeoutMeans('no write'));
    await push(execute, key, LONG_TEXT).catch(timeoutMeans('no long reply'));
    if (!(await receives(execute, key, LONG_TEXT).catch(timeoutMeans('no long reply')))) {
        yield notDelivered('a message');
    }
}

/** @type {Test} */
async function* delayedMessage({ execute, key }) {
    const keys = [`${key}:delayed`, key];

    await Promise.all([execute('ZADD', keys[0], 1, key), expire(execute, keys[0])]);
    await execute('EVAL', MOVE_DUE, 2, ...keys).catch(async refusal => {
        // An ACL may allow scripts only by their hash.
        const hash = await execute('SCRIPT LOAD', MOVE_DUE).catch(() => Promise.reject(refusal));
        await execute('EVALSHA', hash, 2, ...keys);
    });
    if (!(await receives(execute, key, key))) {
        yield notDelivered('a message');
    }
}

/** @type {Test} */
async function* event({ execute, key, subscriber }) {
    await subscriber.execute('SUBSCRIBE', key);
    if (!(await hears(subscriber, 'message', key, () => execute('PUBLISH', key, key)))) {
        yield notDelivered('an event');
    }
}

/**
 * Tests the commands of a lease. Leases are optional, so a refusal is an error only if
 * services are known to use that option.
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
            yield report('redisTooOld', `is Redis ${version}, but ${needed}`);
        } else {
            const { code, message: text } = explain(fault, version);
            const isCommand = fault.code === 'forbidden';
            yield report(code, isCommand ? `${text}, which leases need` : text);
        }
    }
}

/**
 * Tests the optional commands. Without these commands, the transport loses a feature or some speed,
 * but delivers each message.
 *
 * @type {Test}
 */
async function* optionalCommands({ channels, execute, key, settings }) {
    /** @type {[use: string, ...commands: Command[]][]} */
    const uses = [
        ['for batching and counting crashes', ['EVAL', 'return 1', 0]],
        ['for queueLength() and atLeastOnce', ['LLEN', key], ['EXISTS', key]],
        ['for cleanup', ['CLIENT SETNAME', `${key}:writer`], ...clientList(channels), ['SCAN', 0]],
    ];
    const lacks = [];

    if (settings.atLeastOnce || channels?.has('writer+outbox')) {
        uses.push([
            'to move messages off an unread broker',
            ['SET', `${key}:reader-presence`, '', 'PX', TTL_MS],
            ['EXISTS', `${key}:reader-presence`],
            ['EVAL', 'return 1', 0],
            ['LPOS', key, key],
            ['LREM', key, 1, key],
        ]);
    }
    for (const [use, ...commands] of uses) {
        const refused = await refusedAmong(execute, commands);
        lacks.push(...(refused.length > 0 ? [`${refused.join(', ')} (${use})`] : []));
    }
    if (lacks.length > 0) {
        yield warning('optionalCommand', `refuses ${lacks.join('; ')}`);
    }
}

/**
 * Tests what a stock service needs, which uses core without our transport. Stock services elect a
 * watcher, which waits for expiry events.
 *
 * @type {Test}
 */
async function* stockService({ channels, execute, key, settings, subscriber }) {
    // The timer must not end in ":ttl", or the watcher of a service would look for our message.
    const [lock, timer] = [`${key}:lock`, `${key}:timer`];
    const patterns = ['__keyevent@0__:expired', `${settings.prefix}:delayed:*`];
    const refused = await refusedAmong(subscriber.execute, [['PSUBSCRIBE', ...patterns]]);
    const isNotified = await hears(subscriber, 'pmessage', timer, async () => {
        refused.push(...(await refusedAmong(execute, [['SET', timer, '', 'PX', DELAY_MS, 'NX']])));
        await sleep(2 * DELAY_MS);
        // Among many keys, Redis may take long to notice that the timer has expired. An access
        // makes Redis notice at once.
        refused.push(...(await refusedAmong(execute, [['EXISTS', timer]])));
    });

    if (!isNotified && refused.length === 0) {
        yield warning('keyspaceEvents', 'sends no expiry events, which only stock services need');
    }
    const [others] = await Promise.all([
        refusedAmong(execute, [
            ['SETNX', lock, ''],
            ['CLIENT SETNAME', `${key}:writer`],
            ...clientList(channels),
            ['SCRIPT LOAD', MOVE_DUE],
            ['SCRIPT EXISTS', '0'.repeat(40)],
        ]),
        expire(execute, lock),
    ]);
    refused.push(...others);
    if (refused.length > 0) {
        yield warning('stockCommand', `refuses ${refused.join(', ')}, which stock services need`);
    }
}

/**
 * Tries CLIENT LIST only if the poll got no list, since a large broker's reply is megabytes long.
 *
 * @returns {Command[]}
 */
function clientList(/** @type {Probe['channels']} */ channels) {
    return channels ? [] : [['CLIENT LIST']];
}

/** Sends all commands at once, and resolves with the names of the refused commands. */
async function refusedAmong(
    /** @type {Probe['execute']} */ execute,
    /** @type {Command[]} */ commands,
) {
    const names = commands.map(command =>
        execute(...command).then(() => [], ifRefused([command[0]])),
    );
    return (await Promise.all(names)).flat();
}

/**
 * Makes a handler for `catch` that returns `value` for any error reply. The text of the reply is
 * ignored, because each provider words a refusal differently.
 *
 * @type {<T>(value: T) => (fault: BrokerError) => T}
 */
function ifRefused(value) {
    return fault => {
        if (!fault.isReply) {
            throw fault;
        }
        return value;
    };
}

/**
 * Lets a test key expire, so that the key disappears even if `doctor` is killed. Services do not
 * need PEXPIRE, so a refusal is ignored.
 */
function expire(/** @type {Probe['execute']} */ execute, /** @type {string} */ key) {
    return execute('PEXPIRE', key, TTL_MS).catch(ifRefused(0));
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
async function hears(subscriber, type, text, send) {
    let isHeard = false;

    subscriber.client.on(type, (...args) => (isHeard ||= args.at(-1) === text));
    await send();
    // The reply to PING, even a refusal, arrives after all events that were published earlier.
    await subscriber.execute('PING').catch(ifRefused(''));
    return isHeard;
}

function notDelivered(/** @type {string} */ what) {
    return error('notDelivered', `accepted ${what} but did not deliver it`);
}

function isOlder(/** @type {string} */ version, /** @type {string} */ other) {
    return version.localeCompare(other, 'en', { numeric: true }) < 0;
}

/**
 * The code and the text of a finding. A command that Redis lacks gets its own code, because no
 * change of the ACL would help.
 */
function explain(/** @type {BrokerError} */ fault, /** @type {string | undefined} */ version) {
    if (fault.code === 'redisTooOld' && version) {
        return { code: fault.code, message: `is Redis ${version}, but services need 6.0 or newer` };
    }
    return fault.isUnknownCommand
        ? { code: 'missingCommand', message: fault.message.replace('forbids', 'lacks') }
        : { code: fault.code ?? 'other', message: fault.message };
}

/**
 * Runs a test on new connections, to see the broker as a newly started service would.
 *
 * @param {Test} test
 * @param {import('../../fleet/broker.js').ObservedBroker} broker
 * @param {import('../../options.js').Settings} settings
 * @returns {AsyncGenerator<Outcome>}
 */
async function* roundTrip(test, { endpoint, evicts, reading }, settings) {
    const key = `${settings.prefix}:doctor:${randomUUID()}`;
    const version = reading.info?.redis_version;
    /** @type {Connection | undefined} */
    let writer;
    let subscriber;

    try {
        writer = await Connection.open(endpoint, settings.access);
        subscriber = await Connection.open(endpoint, settings.access);
        // The option `cleanup` of core deletes keys that no connection is named after.
        await writer.execute('CLIENT SETNAME', `${key}:writer`).catch(ifRefused(''));
        const probe = {
            channels: reading.channels,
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
        // One command for each key, since Redis in cluster mode may refuse several keys.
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
    isOlder,
    leasedMessage,
    message,
    optionalCommands,
    roundTrip,
    stockService,
};
