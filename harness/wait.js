'use strict';

const { setTimeout: sleep } = require('node:timers/promises');

/** Returns a monotonic timestamp in ms that can be compared across processes on this machine. */
function monotonicNow() {
    return Number(process.hrtime.bigint()) / 1e6;
}

/** Blocks the event loop without using any CPU. */
function block(ms) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/**
 * Polls `condition` every `interval` ms. Resolves with its first truthy result, or rejects after
 * `timeout` ms.
 */
async function waitFor(condition, timeout = 10_000, interval = 5) {
    const result = await poll(condition, Boolean, timeout, interval);

    if (!result) {
        throw new Error(`not within ${timeout} ms: ${condition}`);
    }
    return result;
}

/** Calls `read` until its result `isDone` or time runs out, and resolves with the last result. */
async function poll(read, isDone, timeout, interval) {
    for (const deadline = monotonicNow() + timeout; ; await sleep(interval)) {
        const result = await read();

        if (isDone(result) || monotonicNow() > deadline) {
            return result;
        }
    }
}

/** Resolves with the arguments of the first matching event. */
function waitForEvent(emitter, event, matches = () => true) {
    return new Promise(resolve => {
        emitter.on(event, function listener(...args) {
            if (matches(...args)) {
                emitter.off(event, listener);
                resolve(args);
            }
        });
    });
}

module.exports = { block, monotonicNow, poll, sleep, waitFor, waitForEvent };
