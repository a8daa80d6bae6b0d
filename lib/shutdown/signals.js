'use strict';

// Handles SIGTERM, SIGINT and SIGABRT, for the queues that have `handleSignals`.
//
// From the first signal on, they only read replies. With core, the process would have exited.
//
// - If no other code is listening, we shut them down (sequence.js) and exit. Handlers get
//   IMQ_SHUTDOWN_TIMEOUT.
// - Otherwise, that code owns the exit. rpc destroys its queues and exits a second later. NestJS
//   raises the signal again when it's done, which leads to the first case.

const { constants } = require('node:os');
const { setImmediate } = require('node:timers');

const { shutdownTimeoutMs } = require('../queue/settings.js');
const { debug } = require('../util/debug.js');
const { after, now, withTimeout } = require('../util/time.js');
const { finishHandlers, poolsOf, shutDown } = require('./sequence.js');

/**
 * The same signals that core's queues handle.
 *
 * @type {NodeJS.Signals[]}
 */
const SIGNALS = ['SIGTERM', 'SIGINT', 'SIGABRT'];

/**
 * While we shut down, a second signal within this window is a duplicate, and a later one exits at
 * once. Terminals and systemd signal the whole process group, and `npm start` then forwards a copy.
 */
const REPEAT_MS = 1000;

/** How long another listener gets to stop the queues after a signal, before we warn. */
const IGNORED_AFTER_MS = 3000;

/**
 * The type of `process` omits the generic emitter events.
 *
 * @type {import('node:events').EventEmitter}
 */
const emitter = process;

/**
 * The queues that are open, have just sent a message or have running handlers.
 *
 * @type {Set<import('./sequence.js').ShutdownQueue & { warnIfStillStarted(signal: string): void }>}
 */
const queues = new Set();
/** The last signal that we received, if any. @type {{ at: number, name: NodeJS.Signals } | undefined} */
let received;
let isShuttingDown = false;

/**
 * Sets whether a queue has work that a signal must not cut short.
 *
 * @type {(queue: Parameters<typeof queues.add>[0], hasWork: boolean) => void}
 */
function watchSignals(queue, hasWork) {
    const wasEmpty = queues.size === 0;

    queues[hasWork ? 'add' : 'delete'](queue);
    if (wasEmpty !== (queues.size === 0)) {
        updateListeners();
    }
}

/** Our listener goes first, or it would miss `once` listeners, which are removed as they run. */
function updateListeners() {
    if (queues.size === 0 && !isShuttingDown) {
        emitter.off('removeListener', keepListening);
        SIGNALS.forEach(signal => process.off(signal, onSignal));
        return;
    }
    for (const signal of SIGNALS.filter(name => !process.listeners(name).includes(onSignal))) {
        process.prependListener(signal, onSignal);
    }
}

async function onSignal(/** @type {NodeJS.Signals} */ name) {
    if (received && isShuttingDown) {
        if (now() - received.at > REPEAT_MS) {
            process.exit(128 + constants.signals[name]);
        }
        return;
    }
    received = { at: now(), name };
    queues.forEach(queue => queue.updateReader());
    if (process.listeners(name).some(listener => listener !== onSignal)) {
        debug('%s: other code listens for this signal and is responsible for exiting', name);
        hideListener(name, setImmediate);
        after(IGNORED_AFTER_MS, () => queues.forEach(queue => queue.warnIfStillStarted(name)));
        return;
    }
    const pools = [...poolsOf(queues)];
    const countFailures = () =>
        pools.reduce(
            (sum, { counters: { failures } }) => sum + failures.messages + failures.events,
            0,
        );
    const failedBefore = countFailures();
    const deadline = new AbortController();

    debug('%s: shutting down %d queues, then exiting', name, queues.size);
    isShuttingDown = true;
    after(shutdownTimeoutMs(), () => deadline.abort());
    await shutDown(queues, deadline.signal);
    // A closed transport has no exit hook, so write the pending log summaries ourselves.
    pools.forEach(pool => pool.logger.flush());
    process.exit(countFailures() > failedBefore ? 1 : process.exitCode);
}

function hasReceivedSignal() {
    return received !== undefined;
}

/** After a signal, waits for the running handlers, for what's left of IMQ_SHUTDOWN_TIMEOUT. */
async function finishSignaledHandlers() {
    const timeLeft = received ? received.at + shutdownTimeoutMs() - now() : 0;

    if (timeLeft > 0) {
        await withTimeout(timeLeft, finishHandlers(queues), { ref: true });
    }
}

/**
 * Calls `resolveSends`. With core, a signal's listener that only awaits sends finishes in the turn
 * that it started in, so the code that resumes must not see our listener either.
 *
 * @param {() => void} resolveSends
 */
function hideFromShutdownHooks(resolveSends) {
    const signal = received?.name;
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
 * we hold those events back until ours is reinstalled. From then on, we also reinstall it if a hook
 * calls `removeAllListeners()` before it raises the signal.
 *
 * @type {(signal: NodeJS.Signals, schedule: (show: () => void) => unknown) => void}
 */
function hideListener(signal, schedule) {
    const observers = emitter.off('removeListener', keepListening).rawListeners('removeListener');
    /** @type {unknown[][]} */
    const removals = [];
    const buffer = (/** @type {unknown[]} */ ...removal) => removals.push(removal);

    emitter.removeAllListeners('removeListener').on('removeListener', buffer).off(signal, onSignal);
    schedule(() => {
        emitter.off('removeListener', buffer).on('removeListener', keepListening);
        // `rawListeners()` is typed as returning bare functions, which `on()` doesn't accept.
        observers.forEach(observer => emitter.on('removeListener', /** @type {any} */ (observer)));
        updateListeners();
        removals.forEach(removal => emitter.emit('removeListener', ...removal));
    });
}

function keepListening(/** @type {NodeJS.Signals} */ event) {
    if (SIGNALS.includes(event) && process.listenerCount(event) === 0) {
        updateListeners();
    }
}

module.exports = { finishSignaledHandlers, hasReceivedSignal, hideFromShutdownHooks, watchSignals };
