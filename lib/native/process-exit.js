'use strict';

// Sends the last messages and settles the leases when the process exits.
//
// The hook blocks while each transport does that. Unfinished messages with leases are requeued,
// unless it's a crash (see crates/transport/src/leases/shutdown.rs). Those without leases are lost.
// None of this runs on SIGKILL, or on a signal that nobody listens for (../shutdown/signals.js).

const { hasReceivedSignal } = require('../shutdown/signals.js');
const { debug } = require('../util/debug.js');
const { now } = require('../util/time.js');

/**
 * How long the exit hook waits for all transports combined. It blocks the process, so an
 * unresponsive broker mustn't hold it up for long. If time runs out, another consumer recovers the
 * leases a few seconds later. A stuck transport thread can add up to 1 s, and the debug log 0.5 s.
 */
const EXIT_TIMEOUT_MS = 1000;

/** Appended to warnings about messages that will run again because the process didn't wait. */
const SHUTDOWN_ADVICE = 'To let handlers finish first, await manager.shutdown() outside of them';

/**
 * @typedef {object} ExitHooks - a transport's callbacks for exits and uncaught exceptions
 * @property {(timeoutMs: number, isError: boolean, isSignaled: boolean) => void} flush - sends the
 *     last messages and releases the leases, blocking for up to about `timeoutMs`. `isError` means
 *     that the exit code isn't in `CLEAN_EXIT_CODES`, and `isSignaled` that we received a signal
 * @property {() => void} [findBroker] - blocks until there's a broker for the messages, if the
 *     process is too new to have heard of one
 * @property {() => void} onException - called for every uncaught exception, even if a listener goes
 *     on to handle it
 */

/**
 * One entry for each open transport, and sometimes one for the log (../manager-logger.js).
 *
 * @type {Set<ExitHooks>}
 */
const exitHooks = new Set();
/** Success, plus the codes that shutdown libraries use for SIGINT and SIGTERM (128 + signal). */
const CLEAN_EXIT_CODES = new Set([0, 130, 143]);

/**
 * When to give up on flushing. Unset until the process starts exiting.
 *
 * @type {number | undefined}
 */
let exitDeadline;
let isFlushing = false;

/**
 * Registers a transport's hooks for exits and uncaught exceptions, until `remove()` is called.
 *
 * @param {ExitHooks} hooks
 */
function watchProcessExit(hooks) {
    if (exitHooks.add(hooks).size === 1) {
        process.on('exit', onExit).on('uncaughtExceptionMonitor', onException);
    }
    return {
        /** Call this after every send, since an `exit` listener that runs after ours may send. */
        flushIfExiting: () => exitDeadline !== undefined && onExit(),
        remove() {
            if (exitHooks.delete(hooks) && exitHooks.size === 0) {
                process.off('exit', onExit).off('uncaughtExceptionMonitor', onException);
            }
        },
    };
}

function onException() {
    debug('uncaught exception: each unfinished leased message will count as a failure');
    exitHooks.forEach(hooks => hooks.onException());
}

/** Node.js runs nothing asynchronous after `exit`, so each flush blocks. */
function onExit(code = process.exitCode) {
    const isError = !CLEAN_EXIT_CODES.has(Number(code ?? 0));

    if (exitDeadline === undefined) {
        // Only a script that ends by itself may take longer than `EXIT_TIMEOUT_MS`.
        if (!isError && !hasReceivedSignal()) {
            exitHooks.forEach(hooks => hooks.findBroker?.());
        }
        exitDeadline = now() + EXIT_TIMEOUT_MS;
        debug(
            'exit with code %s: running %d exit hooks. The leases of running handlers are %s',
            code ?? 0,
            exitHooks.size,
            isError
                ? 'left for a retry, unless their queue was stopped'
                : 'requeued, unless there was an uncaught exception',
        );
    }
    // Flushing calls error handlers for failed messages, and if one of them sends, we're reentered.
    if (!isFlushing) {
        isFlushing = true;
        for (const hooks of [...exitHooks]) {
            hooks.flush(Math.max(exitDeadline - now(), 0), isError, hasReceivedSignal());
        }
        isFlushing = false;
    }
}

/** Whether the process is exiting, or has been told to by a signal. */
function isExiting() {
    return hasReceivedSignal() || exitDeadline !== undefined;
}

module.exports = { EXIT_TIMEOUT_MS, SHUTDOWN_ADVICE, isExiting, watchProcessExit };
