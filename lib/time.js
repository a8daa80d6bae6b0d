// @ts-check
'use strict';

// Not the global ones: fake timers in a service's tests would stop them.
const { performance } = require('node:perf_hooks');
const { clearImmediate, clearTimeout, setImmediate, setTimeout } = require('node:timers');

/** The time in ms, on a clock that nobody can set. Fake timers that come later do not stop it. */
const now = performance.now.bind(performance);

/**
 * Calls back after some time.
 *
 * If the process was busy for longer, it first reads the data that arrived.
 *
 * @param {number} ms
 * @param {() => void} callback
 * @param {{ ref?: boolean }} [options] - whether it keeps the process running; by default not
 * @returns {() => void} cancels this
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
        const settle = (/** @type {Function} */ how) => (/** @type {any} */ value) => {
            cancel();
            how(value);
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

/** Options often come from environment variables, so a text counts too. */
function toMs(/** @type {unknown} */ value, /** @type {number} */ otherwise) {
    const ms = Number(value ?? NaN);

    return ms >= 0 ? Math.min(ms, 2 ** 40) : otherwise;
}

module.exports = { after, isPromise, now, sleep, withTimeout, toMs };
