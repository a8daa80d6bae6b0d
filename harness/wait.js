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
    const deadline = monotonicNow() + timeout;

    for (;;) {
        const result = await condition();
        if (result) {
            return result;
        }
        if (monotonicNow() > deadline) {
            throw new Error(`not within ${timeout} ms: ${condition}`);
        }
        await sleep(interval);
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

module.exports = { block, monotonicNow, sleep, waitFor, waitForEvent };
