// @ts-check
'use strict';

// Sends and receives with the commands of core's RedisQueue, on expiring keys that no service reads.

const { randomUUID } = require('node:crypto');
const { setTimeout: sleep } = require('node:timers/promises');

const { Connection, LUA_CALL, timeoutMeans } = require('../../fleet/connection.js');
const { error, warning } = require('../../fleet/problems.js');

/** @typedef {{ call: Connection['call'], subscriber: Connection, key: string, prefix: string }} Probe */
/** @typedef {import('./checks.js').Outcome} Outcome */
/** @typedef {(probe: Probe) => AsyncGenerator<Outcome>} Test - throws a `BrokerError` */

const TTL_MS = 10_000;
const DELAY_MS = 20;

/** Longer than a packet of any network. */
const LONG_TEXT = 'x'.repeat(10_000);

const MOVE_DUE = `${LUA_CALL}
    local due = call('ZRANGEBYSCORE', KEYS[1], 0, ARGV[1])
    if #due == 0 then return end
    call('LPUSH', KEYS[2], unpack(due))
    call('PEXPIRE', KEYS[2], ${TTL_MS})
    call('ZREMRANGEBYSCORE', KEYS[1], 0, ARGV[1])`;

/** @type {Test} */
async function* message({ call, key }) {
    await call('PING', LONG_TEXT).catch(timeoutMeans('no long reply'));
    await Promise.all([call('LPUSH', key, key), call('PEXPIRE', key, TTL_MS)]);
    yield* receive(call, key);
    try {
        await call('BRPOPLPUSH', key, key, 0.01);
        await call('BLMOVE', key, key, 'RIGHT', 'LEFT', 0.01);
        await call('LRANGE', key, 0, 0);
        await call('DEL', key);
    } catch (/** @type {any} */ fault) {
        yield warning(fault.code, `${fault.message}, which safeDelivery needs`);
    }
}

/** @type {Test} */
async function* delayedMessage({ call, key, prefix, subscriber }) {
    // Not ":ttl", or the watcher of a service would move our message.
    const [delayed, lock, timer] = [`${key}:delayed`, `${key}:lock`, `${key}:timer`];

    // The election of the watcher.
    const hasWatcher = (await call('CLIENT LIST')).includes(':watcher:pid:');
    await Promise.all([call('SETNX', lock, ''), call('PEXPIRE', lock, DELAY_MS)]);
    const script = await call('SCRIPT LOAD', MOVE_DUE);
    await call('SCRIPT EXISTS', script);
    await subscriber.call('PSUBSCRIBE', '__keyevent@0__:expired', `${prefix}:delayed:*`);

    const isNotified = await hears(subscriber, 'pmessage', timer, async () => {
        await Promise.all([call('ZADD', delayed, 1, key), call('PEXPIRE', delayed, TTL_MS)]);
        await call('SET', timer, '', 'PX', DELAY_MS, 'NX');
        await sleep(2 * DELAY_MS);
        // Among many keys, Redis may take long to notice that ours has expired.
        await call('EXISTS', timer);
    });
    await call('EVALSHA', script, 2, delayed, key, 1);
    yield* receive(call, key);

    if (!isNotified) {
        // An invalid value shows whether a service could set it, and changes nothing.
        const refusal = await call('CONFIG SET', 'notify-keyspace-events', '?').catch(String);
        yield !hasWatcher && /invalid/i.test(refusal)
            ? warning(
                  'keyspaceEvents',
                  'sends no expiry events, which stock services need, until one switches them on',
              )
            : error(
                  'keyspaceEvents',
                  'sends no expiry events: the delayed messages of stock services are late or stuck',
              );
    }
}

/** @type {Test} */
async function* event({ call, key, subscriber }) {
    await subscriber.call('SUBSCRIBE', key);
    if (!(await hears(subscriber, 'message', key, () => call('PUBLISH', key, key)))) {
        yield error('notDelivered', 'took an event, but did not deliver it');
    }
}

async function* receive(/** @type {Probe['call']} */ call, /** @type {string} */ key) {
    if ((await call('BRPOP', key, 1))?.[1] !== key) {
        yield error('notDelivered', 'took a message, but did not deliver it');
    }
}

/** @type {(subscriber: Connection, type: string, text: string, send: () => Promise<void>) => Promise<boolean>} */
async function hears(subscriber, type, text, send) {
    let isHeard = false;

    subscriber.client.on(type, (...args) => (isHeard ||= args.at(-1) === text));
    await send();
    // Its reply comes after all that was published before.
    await subscriber.call('PING');
    return isHeard;
}

/**
 * Runs a test on new connections, as a service that starts now would have.
 *
 * @param {Test} test
 * @param {import('../../fleet/broker.js').Broker} broker
 * @param {import('../../options.js').Settings} settings
 * @returns {AsyncGenerator<Outcome>}
 */
async function* roundTrip(test, { endpoint, evicts, reading }, { access, prefix }) {
    const key = `${prefix}:doctor:${randomUUID()}`;
    let writer, subscriber;

    try {
        writer = await Connection.open(endpoint, access);
        subscriber = await Connection.open(endpoint, access);
        // The option `cleanup` of core deletes keys that no connection is named after.
        await writer.call('CLIENT SETNAME', `${key}:writer`);
        // Only we need PEXPIRE. Redis may also refuse it for the key, which BRPOP then shows.
        const refusal = await writer.call('PEXPIRE', key, TTL_MS).catch(fault => fault);
        if (refusal.code === 'forbidden') {
            await writer.call('BRPOP', key, 0.01);
            yield 'forbids PEXPIRE, which the test keys need';
        } else {
            for await (const outcome of test({ call: writer.call, key, prefix, subscriber })) {
                const isLoss = typeof outcome !== 'string' && outcome.code === 'notDelivered';
                const hasEvicted = evicts && Number(reading.info?.evicted_keys) > 0;
                yield isLoss && hasEvicted ? 'may have evicted the test keys' : outcome;
            }
        }
    } catch (/** @type {any} */ fault) {
        yield error(fault.code ?? 'other', fault.message);
    } finally {
        writer?.close();
        subscriber?.close();
    }
}

module.exports = { delayedMessage, event, message, roundTrip };
