'use strict';

// What happens to messages and their leases when the process exits.
//
// With `atLeastOnce`, Redis keeps a message under a *lease* while its handler runs. The transport
// owns the leases (crates/transport/src/leases/). JavaScript just reports what happens: a handler
// starts, replies or finishes, a queue stops, an exception goes uncaught, or the process exits.
//
// On SIGTERM, SIGINT or SIGABRT:
//
// 1. `onSignal` checks whether other code is listening for the signal, as rpc does. If so, that
//    code owns the shutdown, and decides when to stop and destroy the queues and when to exit.
//    Steps 3 to 5 still apply. By default, rpc destroys its queue and exits with 0 a second later.
//    Our docs have users replace that with `manager.shutdown()` (../shutdown.js).
//    If the other code raises the signal again when it's done, as NestJS does, we continue with
//    step 2. If it does nothing, each queue that's still reading logs a warning.
// 2. Otherwise, each queue stops reading, waits up to IMQ_SHUTDOWN_TIMEOUT for its handlers, and is
//    destroyed (`#shutDownOnSignal` in ../queue/index.js). Then the process exits. Queues with
//    `handleSignals: false` are left running. Another signal within one second is ignored, while a
//    later one skips straight to step 5.
// 3. When a queue stops, any messages that it has read but not started are requeued
//    (../transport/dispatcher.js).
// 4. If a handler finishes before `destroy()` or has already replied, its message is acknowledged
//    as soon as a broker confirms the reply, if any. If it finishes after `destroy()` without
//    replying, the message is requeued (`Reader.receive` in ../queue/reader.js). For replies that
//    fail, see crates/transport/src/leases/handlers.rs.
// 5. A running handler keeps its lease even after `destroy()`. On `process.exit()`, `onExit` blocks
//    while the transport sends its last messages and requeues the unfinished ones
//    (`LeaseTable::abandon_handlers` in crates/transport/src/leases/shutdown.rs).
//
// A *requeued* message goes to the front of its queue and doesn't count as a failure. Step 5
// leaves the lease in Redis instead if there was an uncaught exception while the handler was
// running, or if the exit code is an error (anything but 0, 130 or 143) and the queue wasn't
// stopped. Another consumer then *retries* the message, which counts as a failure.
//
// None of this runs on SIGKILL or an unhandled signal. The consumer's heartbeats just stop, and
// after five are missed, another consumer retries the messages, or requeues them if their queue had
// been stopped (crates/transport/src/leases/peers.rs).
//
// Without leases, Redis has no copy of a running message, so it's lost if the process exits before
// the handler finishes.

const { constants } = require('node:os');
const { setImmediate } = require('node:timers');

const { debug } = require('../util/debug.js');
const { after, now } = require('../util/time.js');

/**
 * How long the exit hook waits for all transports combined. It blocks the process, so an
 * unresponsive broker mustn't hold it up for long. If time runs out, another consumer recovers the
 * leases a few seconds later. A stuck transport thread can add up to 1 s, and the debug log 0.5 s.
 */
const EXIT_TIMEOUT_MS = 1000;

/**
 * The same signals that core's queues handle.
 *
 * @type {NodeJS.Signals[]}
 */
const SIGNALS = ['SIGTERM', 'SIGINT', 'SIGABRT'];

/**
 * A second signal within this window counts as a duplicate. Terminals and systemd signal the whole
 * process group, and `npm start` then forwards its own copy.
 */
const REPEAT_MS = 1000;

/** How long another listener gets to stop the queues after a signal, before we warn. */
const IGNORED_AFTER_MS = 3000;

/** Appended to warnings about messages that will run again because the process didn't wait. */
const SHUTDOWN_ADVICE = 'To let handlers finish first, await manager.shutdown() outside of them';

/**
 * @typedef {object} ExitHooks - a transport's callbacks for exits and uncaught exceptions
 * @property {(timeoutMs: number, isError: boolean, isSignaled: boolean) => void} flush - sends the
 *     last messages and releases the leases, blocking for up to about `timeoutMs`. `isError` means
 *     that the exit code isn't in `CLEAN_EXIT_CODES`, and `isSignaled` that we received a signal
 * @property {() => void} onException - called for every uncaught exception, even if a listener goes
 *     on to handle it
 */

/**
 * The type of `process` omits the generic emitter events.
 *
 * @type {import('node:events').EventEmitter}
 */
const emitter = process;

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
 * Maps each queue's shutdown function to its `onIgnored` callback. A queue with `handleSignals` is
 * registered while it's open, has just sent a message, or has running handlers.
 *
 * @type {Map<() => Promise<boolean>, (signal: string) => void>}
 */
const queueShutdowns = new Map();
/**
 * The last signal that we received, if any.
 *
 * @type {NodeJS.Signals | undefined}
 */
let lastSignal;
/**
 * When step 2 began, if it has.
 *
 * @type {number | undefined}
 */
let shutdownBeganAt;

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

/** Step 5 above. Node.js runs nothing asynchronous after `exit`, so each flush blocks. */
function onExit(code = process.exitCode) {
    const isError = !CLEAN_EXIT_CODES.has(Number(code ?? 0));

    if (exitDeadline === undefined) {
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

/**
 * Registers a queue to be shut down on a signal, after which the process exits. Neither happens if
 * other code is listening for that signal.
 *
 * @param {() => Promise<boolean>} shutDown - resolves with false if a message failed during the
 *     shutdown, which makes the exit code 1
 * @param {(signal: string) => void} onIgnored - called a few seconds after a signal that we left to
 *     other code
 * @returns {() => void} a function that cancels the registration
 */
function shutDownOnSignal(shutDown, onIgnored) {
    if (queueShutdowns.set(shutDown, onIgnored).size === 1) {
        updateListeners();
    }
    return () => {
        if (queueShutdowns.delete(shutDown) && queueShutdowns.size === 0) {
            updateListeners();
        }
    };
}

/** Our listener goes first, or it would miss `once` listeners, which are removed as they run. */
function updateListeners() {
    if (queueShutdowns.size === 0 && shutdownBeganAt === undefined) {
        emitter.off('removeListener', onListenerRemoved);
        SIGNALS.forEach(signal => process.off(signal, onSignal));
    } else {
        const missing = SIGNALS.filter(signal => !process.listeners(signal).includes(onSignal));

        missing.forEach(signal => process.prependListener(signal, onSignal));
    }
}

/**
 * Calls `resolveSends`. With core, a signal's listener that only awaits sends finishes in the turn
 * that it started in, so the code that resumes must not see our listener either.
 *
 * @param {() => void} resolveSends
 */
function hideFromShutdownHooks(resolveSends) {
    const signal = lastSignal;
    /** @type {(() => void) | undefined} */
    let show;

    if (!signal) {
        return resolveSends();
    }
    // Between two adjacent immediates, every tick and promise callback runs, but no signal arrives.
    setImmediate(() => {
        if (process.listeners(signal).includes(onSignal)) {
            hideListener(signal, callback => (show = callback));
        }
        resolveSends();
    });
    setImmediate(() => show?.());
}

/**
 * Hides our listener until `schedule` calls back. Many libraries only raise a signal again if no one
 * else is listening, so we need to look absent but still catch it.
 *
 * Node.js stops catching a signal when it sees the `removeListener` event for the last listener, so
 * we hold those events back until ours is reinstalled.
 *
 * @type {(signal: NodeJS.Signals, schedule: (show: () => void) => unknown) => void}
 */
function hideListener(signal, schedule) {
    const observers = emitter
        .off('removeListener', onListenerRemoved)
        .rawListeners('removeListener');
    /** @type {unknown[][]} */
    const removals = [];
    const buffer = (/** @type {unknown[]} */ ...removal) => removals.push(removal);

    emitter.removeAllListeners('removeListener').on('removeListener', buffer).off(signal, onSignal);
    schedule(() => {
        emitter.off('removeListener', buffer).on('removeListener', onListenerRemoved);
        observers.forEach(observer => emitter.on('removeListener', /** @type {any} */ (observer)));
        updateListeners();
        removals.forEach(removal => emitter.emit('removeListener', ...removal));
    });
}

/** Keeps us listening if a hook later calls `removeAllListeners()` before it raises the signal. */
function onListenerRemoved(/** @type {any} */ event) {
    if (SIGNALS.includes(event) && process.listenerCount(event) === 0) {
        updateListeners();
    }
}

/** Steps 1 and 2 above. */
async function onSignal(/** @type {NodeJS.Signals} */ signal) {
    lastSignal = signal;
    if (shutdownBeganAt !== undefined) {
        if (now() - shutdownBeganAt > REPEAT_MS) {
            process.exit(128 + constants.signals[signal]);
        }
    } else if (process.listeners(signal).some(listener => listener !== onSignal)) {
        debug('%s: other code listens for this signal and is responsible for exiting', signal);
        hideListener(signal, setImmediate);
        after(IGNORED_AFTER_MS, () => queueShutdowns.forEach(onIgnored => onIgnored(signal)));
    } else {
        debug('%s: shutting down %d queues, then exiting', signal, queueShutdowns.size);
        shutdownBeganAt = now();
        const results = await Promise.all([...queueShutdowns.keys()].map(shutDown => shutDown()));

        process.exit(results.includes(false) ? 1 : process.exitCode);
    }
}

function hasReceivedSignal() {
    return lastSignal !== undefined;
}

/** Whether the process is exiting, or has been told to by a signal. */
function isExiting() {
    return hasReceivedSignal() || exitDeadline !== undefined;
}

module.exports = {
    EXIT_TIMEOUT_MS,
    SHUTDOWN_ADVICE,
    hasReceivedSignal,
    hideFromShutdownHooks,
    isExiting,
    shutDownOnSignal,
    watchProcessExit,
};
