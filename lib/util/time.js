// @ts-check
'use strict';

// Clocks, timers and promises.

// Not the global ones: fake timers in a service's tests would stop them.
const { performance } = require('node:perf_hooks');
const { clearImmediate, clearTimeout, setImmediate, setTimeout } = require('node:timers');

/** A monotonic clock in ms. Fake timers that are installed later do not stop this clock. */
const now = performance.now.bind(performance);

/**
 * Calls a function after `ms`. If the event loop was blocked for longer than that, pending I/O is
 * handled first. So a timeout does not fire for a reply that has already arrived.
 *
 * @param {number} ms
 * @param {() => void} callback
 * @param {{ ref?: boolean }} [options] - whether the timer keeps the process running; by default not
 * @returns {() => void} a function that cancels the timer
 */
function after(ms, callback, { ref = false } = {}) {
    /** @type {NodeJS.Immediate | undefined} */
    let immediate;
    const timer = setTimeout(() => {
        immediate = setImmediate(callback);
    }, ms);

    if (!ref) {
        timer.unref();
    }
    return () => {
        clearTimeout(timer);
        clearImmediate(immediate);
    };
}

/**
 * Resolves after some time.
 *
 * @param {number} ms
 * @param {{ ref?: boolean }} [options] - as for `after`
 * @returns {Promise<void>}
 */
function sleep(ms, options) {
    return new Promise(resolve => {
        after(ms, resolve, options);
    });
}

/**
 * Waits for a promise, but not longer than `ms`.
 *
 * @template T
 * @param {number} ms
 * @param {PromiseLike<T>} promise
 * @returns {Promise<T | undefined>} `undefined` when the time is over
 */
function withTimeout(ms, promise) {
    return new Promise((resolve, reject) => {
        const cancel = after(ms, () => resolve(undefined));
        const settle = (/** @type {Function} */ resolveOrReject) => (/** @type {any} */ value) => {
            cancel();
            resolveOrReject(value);
        };
        promise.then(settle(resolve), settle(reject));
    });
}

/**
 * @param {any} value
 * @returns {value is Promise<any>}
 */
function isPromise(value) {
    return typeof value?.then === 'function';
}

/** About 35 years. The limit keeps `Infinity` from overflowing a date in the transport. */
const MAX_DURATION_MS = 2 ** 40;

/**
 * Reads a duration in ms. A numeric string counts too, since options often come from environment
 * variables. A missing, negative or non-numeric value gives the default.
 */
function toMs(/** @type {unknown} */ value, /** @type {number} */ defaultMs) {
    const ms = Number(value ?? NaN);

    return ms >= 0 ? Math.min(ms, MAX_DURATION_MS) : defaultMs;
}

module.exports = { after, isPromise, now, sleep, withTimeout, toMs };
