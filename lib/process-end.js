// @ts-check
'use strict';

// What happens to messages when the process ends: by `process.exit()`, or by a signal.

// Not the global one: fake timers in a service's tests would stop it.
const { setImmediate } = require('node:timers');

const { now } = require('./time.js');

/** How long an exit waits for all transports together. */
const EXIT_TIMEOUT_MS = 1000;

/** The same as in core. @type {NodeJS.Signals[]} */
const SIGNALS = ['SIGTERM', 'SIGINT', 'SIGABRT'];

/**
 * @typedef {object} EndHooks
 * @property {(limit: number, isError: boolean) => void} flush - at the exit. It blocks for at most `limit` ms
 * @property {() => void} onException - an exception is uncaught, whether or not a listener will handle it
 */

/** @type {Set<EndHooks>} */
const allHooks = new Set();
/** Set when the process exits. @type {number | undefined} */
let exitDeadline;
let isFlushing = false;

/** @type {Set<() => Promise<boolean>>} */
const destroys = new Set();

/** @param {EndHooks} hooks */
function watchProcessEnd(hooks) {
    if (allHooks.add(hooks).size === 1) {
        process.on('exit', onExit).on('uncaughtExceptionMonitor', onException);
    }
    return {
        /** For a message that a later listener of `exit` sends. */
        flushIfExiting: () => exitDeadline !== undefined && onExit(),
        remove() {
            if (allHooks.delete(hooks) && allHooks.size === 0) {
                process.off('exit', onExit).off('uncaughtExceptionMonitor', onException);
            }
        },
    };
}

function onException() {
    allHooks.forEach(hooks => hooks.onException());
}

function onExit(code = process.exitCode) {
    const deadline = (exitDeadline ??= now() + EXIT_TIMEOUT_MS);

    // An error handler may send again.
    if (!isFlushing) {
        isFlushing = true;
        [...allHooks].forEach(({ flush }) =>
            flush(Math.max(deadline - now(), 0), Number(code ?? 0) !== 0),
        );
        isFlushing = false;
    }
}

/**
 * Destroys a queue at a signal, and then ends the process. Not if somebody else listens for that signal.
 *
 * @param {() => Promise<boolean>} destroy - resolves with false if a message has failed. The exit code is then 1
 * @returns {() => void} cancels this
 */
function destroyAtSignal(destroy) {
    if (destroys.add(destroy).size === 1) {
        listen();
    }
    return () => {
        if (destroys.delete(destroy) && destroys.size === 0) {
            stopListening();
        }
    };
}

/** Before all others, which may remove themselves when they run. */
function listen() {
    stopListening();
    if (destroys.size > 0) {
        SIGNALS.forEach(signal => process.prependListener(signal, onSignal));
    }
}

function stopListening() {
    SIGNALS.forEach(signal => process.off(signal, onSignal));
}

async function onSignal(/** @type {NodeJS.Signals} */ signal) {
    // Other libraries also act only if they are alone, so they must not count us.
    stopListening();
    if (process.listenerCount(signal) > 0) {
        setImmediate(listen);
        return;
    }
    const results = await Promise.all([...destroys].map(destroy => destroy()));

    process.exit(results.includes(false) ? 1 : process.exitCode);
}

module.exports = { destroyAtSignal, watchProcessEnd };
