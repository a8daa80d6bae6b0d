// @ts-check
'use strict';

// Sends and receives with the commands of our transport, on keys that no service reads.
//
// The rule: a refused command is an error only if the transport fails without it. docs/acl.md lists those
// commands, and __test__/monitoring/servers.spec.js compares each verdict with real calls.

const { randomUUID } = require('node:crypto');
const { setTimeout: sleep } = require('node:timers/promises');

const { Connection, LUA_CALL, timeoutMeans } = require('../../fleet/connection.js');
const { error, warning } = require('../../fleet/problems.js');

/** @typedef {import('../../fleet/connection.js').BrokerError} BrokerError */
/** @typedef {import('./checks.js').Outcome} Outcome */
/** @typedef {Parameters<Connection['call']>} Command */
/** @typedef {(probe: Probe) => AsyncGenerator<Outcome>} Test - throws a `BrokerError` */

/**
 * @typedef {object} Probe
 * @property {Connection['call']} call
 * @property {Connection} subscriber
 * @property {string} key - of a queue that only this test uses
 * @property {import('../../options.js').Settings} settings
 * @property {string} [version] - of Redis, if it allows INFO
 */

const TTL_MS = 10_000;
const DELAY_MS = 20;

/** The transport blocks for fractions of a second, too. */
const BLOCK_SECONDS = 0.01;

/** The first version with LMOVE and BLMOVE. */
const OLDEST_FOR_LEASES = '6.2';

/** Longer than a packet of any network. */
const LONG_TEXT = 'x'.repeat(10_000);

const MOVE_DUE = `${LUA_CALL}
    local due = call('ZRANGEBYSCORE', KEYS[1], 0, 1)
    if #due == 0 then return end
    call('LPUSH', KEYS[2], unpack(due))
    redis.pcall('PEXPIRE', KEYS[2], ${TTL_MS})
    call('ZREMRANGEBYSCORE', KEYS[1], 0, 1)`;

/** @type {Test} */
async function* message({ call, key }) {
    await call('BRPOP', key, BLOCK_SECONDS).catch(timeoutMeans('no write'));
    await push(call, key, LONG_TEXT).catch(timeoutMeans('no long reply'));
    if (!(await receives(call, key, LONG_TEXT).catch(timeoutMeans('no long reply')))) {
        yield notDelivered('a message');
    }
}

/** @type {Test} */
async function* delayedMessage({ call, key }) {
    const keys = [`${key}:delayed`, key];

    await Promise.all([call('ZADD', keys[0], 1, key), expire(call, keys[0])]);
    await call('EVAL', MOVE_DUE, 2, ...keys).catch(async refusal => {
        // An ACL may allow scripts only by their hash.
        const hash = await call('SCRIPT LOAD', MOVE_DUE).catch(() => Promise.reject(refusal));
        await call('EVALSHA', hash, 2, ...keys);
    });
    if (!(await receives(call, key, key))) {
        yield notDelivered('a message');
    }
}

/** @type {Test} */
async function* event({ call, key, subscriber }) {
    await subscriber.call('SUBSCRIBE', key);
    if (!(await hears(subscriber, 'message', key, () => call('PUBLISH', key, key)))) {
        yield notDelivered('an event');
    }
}

/** `safeDelivery` is an option. So its failure is an error only if services are known to set it. @type {Test} */
async function* leasedMessage({ call, key, settings, version }) {
    const lease = `${key}:lease`;

    try {
        await call('BLMOVE', key, lease, 'RIGHT', 'LEFT', BLOCK_SECONDS);
        await push(call, key, key);
        const [leased] = await Promise.all([
            call('LMOVE', key, lease, 'RIGHT', 'LEFT'),
            expire(call, lease),
        ]);
        await call('DEL', lease);
        if (leased !== key) {
            yield notDelivered('a message');
        }
    } catch (/** @type {any} */ fault) {
        if (!fault.isReply) {
            throw fault;
        }
        const clients = await call('CLIENT LIST').catch(ifRefused(''));
        const report = settings.safeDelivery || clients.includes(':leases:pid:') ? error : warning;

        if (fault.isUnknownCommand && version && isOlder(version, OLDEST_FOR_LEASES)) {
            const needed = `safeDelivery needs ${OLDEST_FOR_LEASES} or newer`;
            yield report('redisTooOld', `is Redis ${version}, but ${needed}`);
        } else {
            const { code, message: text } = explain(fault, version);
            const isCommand = fault.code === 'forbidden';
            yield report(code, isCommand ? `${text}, which safeDelivery needs` : text);
        }
    }
}

/** Without these, the transport loses a feature or some speed, but delivers each message. @type {Test} */
async function* optionalCommands({ call, key }) {
    /** @type {[use: string, ...commands: Command[]][]} */
    const uses = [
        ['for batches and for the count of crashes', ['EVAL', 'return 1', 0]],
        ['for queueLength() and redeliver', ['LLEN', key], ['EXISTS', key]],
        ['for cleanup', ['CLIENT SETNAME', `${key}:writer`], ['CLIENT LIST'], ['SCAN', 0]],
    ];
    const lacks = [];

    for (const [use, ...commands] of uses) {
        const refused = await refusedAmong(call, commands);
        lacks.push(...(refused.length > 0 ? [`${refused.join(', ')} (${use})`] : []));
    }
    if (lacks.length > 0) {
        yield warning('optionalCommand', `refuses ${lacks.join('; ')}`);
    }
}

/** A stock service uses core without our transport. It elects a watcher, which waits for expiry events. @type {Test} */
async function* stockService({ call, key, settings, subscriber }) {
    // Not ":ttl", or the watcher of a service would look for our message.
    const [lock, timer] = [`${key}:lock`, `${key}:timer`];
    const patterns = ['__keyevent@0__:expired', `${settings.prefix}:delayed:*`];
    const refused = await refusedAmong(subscriber.call, [['PSUBSCRIBE', ...patterns]]);
    const isNotified = await hears(subscriber, 'pmessage', timer, async () => {
        refused.push(...(await refusedAmong(call, [['SET', timer, '', 'PX', DELAY_MS, 'NX']])));
        await sleep(2 * DELAY_MS);
        // Among many keys, Redis may take long to notice that ours has expired.
        refused.push(...(await refusedAmong(call, [['EXISTS', timer]])));
    });

    if (!isNotified && refused.length === 0) {
        yield warning('keyspaceEvents', 'sends no expiry events, which only stock services need');
    }
    const [others] = await Promise.all([
        refusedAmong(call, [
            ['SETNX', lock, ''],
            ['CLIENT SETNAME', `${key}:writer`],
            ['CLIENT LIST'],
            ['SCRIPT LOAD', MOVE_DUE],
            ['SCRIPT EXISTS', '0'.repeat(40)],
        ]),
        expire(call, lock),
    ]);
    refused.push(...others);
    if (refused.length > 0) {
        yield warning('stockCommand', `refuses ${refused.join(', ')}, which stock services need`);
    }
}

/** Sends all commands at once, and resolves with the names of those that Redis refuses. */
async function refusedAmong(/** @type {Probe['call']} */ call, /** @type {Command[]} */ commands) {
    const names = commands.map(command => call(...command).then(() => [], ifRefused([command[0]])));
    return (await Promise.all(names)).flat();
}

/**
 * For `catch`: gives `value` for any error reply. Each provider has its own words for a command that it refuses.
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

/** Removes a test key even if `doctor` is killed. Services do not need PEXPIRE, so an ACL may forbid it. */
function expire(/** @type {Probe['call']} */ call, /** @type {string} */ key) {
    return call('PEXPIRE', key, TTL_MS).catch(ifRefused(0));
}

/** @type {(call: Probe['call'], key: string, text: string) => Promise<unknown>} */
function push(call, key, text) {
    return Promise.all([call('LPUSH', key, text), expire(call, key)]);
}

/** @type {(call: Probe['call'], key: string, text: string) => Promise<boolean>} */
async function receives(call, key, text) {
    return (await call('BRPOP', key, BLOCK_SECONDS))?.[1] === text;
}

/** @type {(subscriber: Connection, type: string, text: string, send: () => Promise<void>) => Promise<boolean>} */
async function hears(subscriber, type, text, send) {
    let isHeard = false;

    subscriber.client.on(type, (...args) => (isHeard ||= args.at(-1) === text));
    await send();
    // Its reply, even a refusal, comes after all that was published before.
    await subscriber.call('PING').catch(ifRefused(''));
    return isHeard;
}

function notDelivered(/** @type {string} */ what) {
    return error('notDelivered', `took ${what}, but did not deliver it`);
}

function isOlder(/** @type {string} */ version, /** @type {string} */ other) {
    return version.localeCompare(other, 'en', { numeric: true }) < 0;
}

/** The code and the text of a finding. No ACL brings back a command that Redis does not have. */
function explain(/** @type {BrokerError} */ fault, /** @type {string | undefined} */ version) {
    if (fault.code === 'redisTooOld' && version) {
        return { code: fault.code, message: `is Redis ${version}, but services need 6.0 or newer` };
    }
    return fault.isUnknownCommand
        ? { code: 'missingCommand', message: fault.message.replace('forbids', 'lacks') }
        : { code: fault.code ?? 'other', message: fault.message };
}

/**
 * Runs a test on new connections, as a service that starts now would have.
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
        await writer.call('CLIENT SETNAME', `${key}:writer`).catch(ifRefused(''));
        const probe = { call: writer.call, key, settings, subscriber, version };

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
        const keys = ['', ':delayed', ':lease', ':lock'].map(suffix => key + suffix);

        await Promise.allSettled(keys.map(testKey => writer?.call('DEL', testKey)));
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
