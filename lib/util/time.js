'use strict';

// Clocks, timers and promises.

// Imported so that fake timers in the user's tests can't replace them.
const { performance } = require('node:perf_hooks');
const { clearImmediate, clearTimeout, setImmediate, setTimeout } = require('node:timers');

/** Node.js fires a longer timer immediately. */
const MAX_TIMER_MS = 2 ** 31 - 1;

/** A monotonic clock, in ms. Bound at load time, so fake timers installed later can't stop it. */
const now = performance.now.bind(performance);

/**
 * Calls a function after `ms`. Pending I/O is handled first, so a blocked event loop can't trigger
 * a timeout for a reply that has already arrived.
 *
 * @param {number} ms
 * @param {() => void} callback
 * @param {{ ref?: boolean }} [options] - whether the timer keeps the process alive. Defaults to
 *     `false`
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
 * The promise version of `after`.
 *
 * @param {number} ms
 * @param {{ ref?: boolean }} [options]
 * @returns {Promise<void>}
 */
function sleep(ms, options) {
    return new Promise(resolve => {
        after(ms, resolve, options);
    });
}

/**
 * Waits for a promise, for at most `ms`.
 *
 * @template T
 * @param {number} ms
 * @param {PromiseLike<T>} promise
 * @param {{ ref?: boolean }} [options]
 * @returns {Promise<T | undefined>} `undefined` on timeout
 */
function withTimeout(ms, promise, options) {
    return new Promise((resolve, reject) => {
        const cancel = after(ms, () => resolve(undefined), options);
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

/** About 35 years. This cap keeps `Infinity` from overflowing the transport's timestamps. */
const MAX_DURATION_MS = 2 ** 40;

/**
 * Parses a duration in ms. Numeric strings are accepted, since options often come from environment
 * variables. Missing, negative and non-numeric values fall back to the default.
 */
function toMs(/** @type {unknown} */ value, /** @type {number} */ defaultMs) {
    const ms = Number(value ?? NaN);

    return ms >= 0 ? Math.min(ms, MAX_DURATION_MS) : defaultMs;
}

module.exports = { MAX_TIMER_MS, after, isPromise, now, sleep, withTimeout, toMs };
