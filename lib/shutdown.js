'use strict';

// Implements `manager.shutdown()`, which is documented in index.d.ts.

const { EXIT_TIMEOUT_MS } = require('./native/process-exit.js');
const { abortError } = require('./util/abort.js');
const { debug } = require('./util/debug.js');
const { sleep } = require('./util/time.js');

/**
 * @typedef {object} ShutdownQueue - what a shutdown needs from each queue (queue/index.js)
 * @property {number} runningCount - how many calls and jobs it's handling
 * @property {() => void} updateReader - makes it notice that the shutdown has begun
 * @property {() => Promise<void>} unsubscribe
 * @property {() => Promise<void>} destroy
 */

/**
 * @typedef {object} ShutdownManager - what a shutdown needs from its manager
 * @property {() => Promise<unknown>} waitForSends - waits for every message sent so far
 * @property {() => Promise<void>} reportFailures - rejects if a message has failed
 * @property {() => number} countFailedEvents
 * @property {() => Promise<void>} destroy
 */

/** How often we check for running handlers, which can delay the end of a shutdown by this much. */
const POLL_MS = 5;

/**
 * Knows a manager's queues and transports, and ends them in order. It outlives the manager's pool,
 * since a queue can still be at work after `manager.destroy()`.
 */
class Shutdown {
    #isInterrupted = false;
    /** @type {Promise<void> | undefined} */
    #result;
    /** Once this is set, only rpc clients' reply queues may read. */
    hasBegun = false;
    isFinished = false;
    /** The queues that aren't destroyed, or still have work. @type {Set<ShutdownQueue>} */
    queues = new Set();
    /** How many event handlers have returned a promise that's still pending. */
    runningEvents = 0;
    /** The transports that haven't closed. @type {Set<import('./transport/index.js').Transport>} */
    transports = new Set();

    /**
     * Starts the shutdown, unless it has already begun, and returns its promise.
     *
     * @type {(manager: ShutdownManager, signal?: AbortSignal) => Promise<void>}
     */
    begin(manager, signal) {
        this.#result ??= this.#run(manager, signal);
        return this.#result;
    }

    /** Forgets a shutdown that has finished, so that a restarted manager's queues can read. */
    reset() {
        if (this.isFinished) {
            this.#result = undefined;
            this.hasBegun = this.isFinished = this.#isInterrupted = false;
        }
    }

    /** @type {(manager: ShutdownManager, signal?: AbortSignal) => Promise<void>} */
    async #run(manager, signal) {
        const failedEventsBefore = manager.countFailedEvents();

        this.hasBegun = true;
        debug('manager: shutting down %d queues', this.queues.size);
        this.queues.forEach(queue => queue.updateReader());
        const unfinished = await this.#finishUnlessAborted(manager, signal);
        const failedEvents = manager.countFailedEvents() - failedEventsBefore;
        const failure = await manager.reportFailures().then(
            () =>
                failedEvents > 0 && new AggregateError([], `${failedEvents} of the events failed`),
            error => /** @type {AggregateError} */ (error),
        );

        await manager.destroy();
        this.isFinished = true;
        if (unfinished !== undefined) {
            const count = `${unfinished} unfinished message${unfinished === 1 ? '' : 's'}`;
            const failed = failure ? `, and ${failure.message}` : '';
            const error = abortError(`shutdown() was aborted with ${count}${failed}`, signal);

            throw Object.assign(error, { unfinished });
        }
        if (failure) {
            throw failure;
        }
    }

    /**
     * @param {ShutdownManager} manager
     * @param {AbortSignal | undefined} signal
     * @returns {Promise<number | undefined>} if the signal aborted first, how many handlers were
     *     still running
     */
    async #finishUnlessAborted(manager, signal) {
        let isDone = false;
        const finishing = this.#finish(manager).finally(() => (isDone = true));

        await Promise.race([finishing, this.#waitUntil(() => isDone || Boolean(signal?.aborted))]);
        if (isDone) {
            return undefined;
        }
        const unfinished = this.#runningMessages + this.runningEvents;

        debug('manager: the shutdown was aborted, with %d running handlers', unfinished);
        this.#isInterrupted = true;
        // Closing the transports ends whatever else is being waited for.
        await Promise.all([finishing, this.#close(EXIT_TIMEOUT_MS)]);
        return unfinished;
    }

    async #finish(/** @type {ShutdownManager} */ manager) {
        const steps = [
            () => this.#waitUntil(() => this.#runningMessages === 0),
            // A handler may have been waiting for an event, so subscriptions last until now.
            () => Promise.all([...this.queues].map(queue => queue.unsubscribe())),
            () => this.#waitUntil(() => this.runningEvents === 0),
            manager.waitForSends,
            () => this.#destroyQueues(),
            () => this.#close(),
        ];

        for (const step of steps) {
            if (!this.#isInterrupted) {
                await step();
            }
        }
    }

    get #runningMessages() {
        return [...this.queues].reduce((sum, queue) => sum + queue.runningCount, 0);
    }

    /** Keeps the process alive meanwhile, which neither a promise nor a signal's timer does. */
    async #waitUntil(/** @type {() => boolean} */ isMet) {
        while (!this.#isInterrupted && !isMet()) {
            await sleep(POLL_MS, { ref: true });
        }
    }

    #destroyQueues() {
        return Promise.all([...this.queues].map(queue => queue.destroy()));
    }

    /** Destroys any remaining queues in the same turn, so that none can use a closed transport. */
    #close(/** @type {number | undefined} */ timeoutMs = undefined) {
        const destroyed = this.#destroyQueues();

        return Promise.all([destroyed, ...[...this.transports].map(each => each.close(timeoutMs))]);
    }
}

exports.Shutdown = Shutdown;
