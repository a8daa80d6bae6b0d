'use strict';

// Implements `manager.shutdown()`, which is documented in index.d.ts.

const { EXIT_TIMEOUT_MS } = require('../native/process-exit.js');
const { FlushFailures } = require('../transport/flush-failures.js');
const { abortError } = require('../util/abort.js');
const { debug } = require('../util/debug.js');
const { destroyAll, shutDown, unlessAborted } = require('./sequence.js');

/**
 * @typedef {object} ShutdownManager - what a shutdown needs from its manager
 * @property {() => number} countFailedEvents
 * @property {() => Promise<void>} destroy
 */

/**
 * Knows a manager's queues and transports, and ends them. It outlives the manager's pool, since a
 * queue can still be at work after `manager.destroy()`.
 */
class Shutdown {
    #isFinished = false;
    /** The messages that have failed since it began. @type {FlushFailures | undefined} */
    failures;
    /** Once this is set, only rpc clients' reply queues may read. */
    hasBegun = false;
    /** Once this is set, only those may start, since nothing would destroy a queue again. */
    isClosing = false;
    /**
     * The queues that aren't destroyed, or still have work.
     *
     * @type {import('./sequence.js').Queues}
     */
    queues = new Set();
    /** @type {Promise<void> | undefined} */
    result;
    /** The transports that haven't closed. @type {Set<import('../transport/index.js').Transport>} */
    transports = new Set();

    /**
     * Starts the shutdown, unless it has already begun, and returns its promise.
     *
     * @type {(manager: ShutdownManager, signal?: AbortSignal) => Promise<void>}
     */
    begin(manager, signal) {
        this.result ??= this.#run(manager, signal);
        return this.result;
    }

    /** Forgets a shutdown that has finished, so that a restarted manager's queues can read. */
    reset() {
        if (this.#isFinished) {
            this.result = this.failures = undefined;
            this.hasBegun = this.isClosing = this.#isFinished = false;
        }
    }

    /** @type {(manager: ShutdownManager, signal?: AbortSignal) => Promise<void>} */
    async #run(manager, signal) {
        const failures = new FlushFailures();
        const failedEventsBefore = manager.countFailedEvents();

        this.failures = failures;
        this.hasBegun = true;
        debug('manager: shutting down %d queues', this.queues.size);
        this.queues.forEach(queue => queue.updateReader());
        const unfinished = await this.#finishUnlessAborted(signal);
        const failedEvents = manager.countFailedEvents() - failedEventsBefore;
        const failure = await failures
            .reportAfter(async () => 0)
            .then(
                () =>
                    failedEvents > 0 &&
                    new AggregateError([], `${failedEvents} of the events failed`),
                error => /** @type {AggregateError} */ (error),
            );

        await manager.destroy();
        this.#isFinished = true;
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
     * @param {AbortSignal | undefined} signal
     * @returns {Promise<number | undefined>} if the signal aborted first, how many handlers were
     *     still running
     */
    async #finishUnlessAborted(signal) {
        const finishing = shutDown(this.queues, signal).then(() =>
            signal?.aborted ? undefined : this.#close(),
        );

        await unlessAborted(finishing, signal);
        if (!signal?.aborted) {
            return undefined;
        }
        const unfinished = [...this.queues].reduce((sum, queue) => sum + queue.runningCount, 0);

        debug('manager: the shutdown was aborted, with %d running handlers', unfinished);
        // Closing the transports ends whatever else is being waited for.
        await Promise.all([finishing, this.#close(EXIT_TIMEOUT_MS)]);
        return unfinished;
    }

    /** Destroys any remaining queues in the same turn, so that none can use a closed transport. */
    #close(/** @type {number | undefined} */ timeoutMs = undefined) {
        const destroyed = destroyAll(this.queues);

        this.isClosing = true;
        return Promise.all([destroyed, ...[...this.transports].map(each => each.close(timeoutMs))]);
    }
}

exports.Shutdown = Shutdown;
