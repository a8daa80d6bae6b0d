'use strict';

// Generates load. Calls never wait for earlier replies (an open loop).

const { setImmediate } = require('node:timers/promises');

const { monotonicNow, sleep } = require('./wait.js');

/**
 * Passes each item of `schedule` to `call`, `at` ms from now, and resolves with all the results.
 *
 * @param {Iterable<{ at: number }>} schedule
 */
async function callOnSchedule(schedule, call) {
    const startedAt = performance.now();
    const results = [];

    for (const item of schedule) {
        // Don't sleep if we're behind, or a busy machine would lower the load.
        const remaining = startedAt + item.at - performance.now();

        if (remaining > 0) {
            await sleep(remaining);
        }
        results.push(call(item));
    }
    return Promise.all(results);
}

/** Makes `load.rate` evenly spaced calls per second, forever. The rate can change at any time. */
async function callAtRate(load, call) {
    let due = 0;

    for (let last = monotonicNow(); ; await sleep(1)) {
        const elapsed = monotonicNow() - last;

        last += elapsed;
        for (due += (elapsed * load.rate) / 1000; due >= 1 && load.rate > 0; due -= 1) {
            call();
            // Core 2.x doesn't move on to the next broker until the previous message is sent.
            await setImmediate();
        }
    }
}

/** Simulates a connection pool. The returned function waits for a connection and holds it. */
function createPool(size) {
    const freeAt = Array(size).fill(0);

    return ms => {
        const first = freeAt.indexOf(Math.min(...freeAt));

        freeAt[first] = Math.max(freeAt[first], performance.now()) + ms;
        return sleep(Math.max(0, freeAt[first] - performance.now()));
    };
}

module.exports = { callAtRate, callOnSchedule, createPool };
