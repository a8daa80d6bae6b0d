'use strict';

// Helpers for the scenarios in which a consumer meets a backlog.

const { sum, times } = require('../../../../harness/helpers.js');
const { SAFE, onAll } = require('./helpers.js');

const MODES = {
    default: {},
    safeDelivery: { options: SAFE },
    atLeastOnce: { manager: { atLeastOnce: true } },
};

const backlog = async (world, queue = 'Work') => sum(await onAll(world, 'LLEN', `imq:${queue}`));

/** Like `world.push()`, but for rpc requests. */
function pushCalls(world, broker, count) {
    const from = 'Caller-1:client';
    const packet = () =>
        JSON.stringify({ from, message: { ...world.message(), from, method: 'run' } });

    return broker.call('LPUSH', 'imq:Work', ...times(count, packet));
}

/** Adds brokers with a 5 ms round trip, and leaves `count` jobs or calls on each. */
async function distantBacklog(world, brokers, count, kind = 'jobs') {
    for (let index = 0; index < brokers; index += 1) {
        const { broker, proxy } = await world.remoteBroker();

        proxy.latency = 5;
        await (kind === 'calls' ? pushCalls(world, broker, count) : world.push(broker, count));
    }
}

/** Creates a queue whose messages only count as received if `handler` says so. */
function createWorker(world, options, handler) {
    return world.createQueue('Work', options).removeAllListeners('message').on('message', handler);
}

/**
 * Returns a function that runs a query on one of the `free` connections, which are functions too. It
 * returns false instead if `maxWaiting` queries are already waiting for one.
 */
function createPool(free, maxWaiting) {
    const waiting = [];

    return async function query() {
        if (waiting.length >= maxWaiting) {
            return false;
        }
        const connection = free.pop() ?? (await new Promise(resolve => waiting.push(resolve)));

        await connection();
        if (waiting.length > 0) {
            waiting.shift()(connection);
        } else {
            free.push(connection);
        }
        return true;
    };
}

module.exports = { MODES, backlog, createPool, createWorker, distantBacklog, pushCalls };
