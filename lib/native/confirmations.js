'use strict';

// Tells `manager.sendAndConfirm()` when a broker has stored its job. This only observes: the job
// takes the same path as any other that has an error handler.

// Imported so that fake timers in the user's tests can't replace it.
const { setImmediate } = require('node:timers');

/**
 * Waiters are keyed by their error handler, since that's the only value of ours that core's
 * `send()` passes on to the transport.
 *
 * @type {WeakMap<Function, Waiter>}
 */
const waitersByHandler = new WeakMap();

/**
 * Waits for one call of `send()` to resolve, and for its jobs to be confirmed. There's normally one
 * job, but a stub or wrapper on `send()` can send none, or several.
 */
class Waiter {
    /** The jobs that have reached a transport. @type {string[]} */
    #ids = [];
    #onDone;
    /** One step for `send()` itself, plus one for each unconfirmed job. */
    #remainingSteps = 1;
    /** @type {string | undefined} */
    #result;

    /**
     * @param {Function} onError - the error handler that will be passed to `send()`
     * @param {(id: string | undefined) => void} onDone - gets the job's ID, or `undefined` if it
     *     bypassed our transports. It isn't called if a job fails
     */
    constructor(onError, onDone) {
        this.#onDone = onDone;
        waitersByHandler.set(onError, this);
    }

    addJob(/** @type {string} */ id) {
        this.#ids.push(id);
        this.#remainingSteps += 1;
    }

    /** If `send()` resolves with an ID, that tells us which job is the caller's. */
    onSent(/** @type {unknown} */ value) {
        this.#result =
            typeof value === 'string' ? this.#ids.find(id => id === value) : this.#ids[0];
        this.finishStep();
    }

    finishStep() {
        if (--this.#remainingSteps === 0) {
            this.#onDone(this.#result);
        }
    }
}

/**
 * The confirmations that callers are waiting for on one transport.
 *
 * A confirmation doesn't wake the event loop. It comes with the next notification, or on the
 * transport's next tick, up to 50 ms later. To get it sooner, we start a flush, whose result is a
 * notification. Only one runs at a time, because each polls until it's done, and thousands of them
 * would slow the recovery from an outage.
 */
class Confirmations {
    /** The latest flush's request ID. */
    #flushId = 0;
    /** Whether a job has been added since the latest flush started. */
    #hasNewJobs = false;
    /** Whether a flush is scheduled or running. */
    #isFlushing = false;
    /** Each unconfirmed job's waiter, by sequence number. @type {Map<number, Waiter>} */
    #pending = new Map();
    #startFlush;

    /** @param {() => number} startFlush - starts a native flush, and returns its request ID */
    constructor(startFlush) {
        this.#startFlush = startFlush;
    }

    get hasPending() {
        return this.#pending.size > 0;
    }

    /**
     * Tracks a message if its sender wants the confirmation, and returns whether it does.
     *
     * @type {(seq: number, id: string, onError: Function) => boolean}
     */
    track(seq, id, onError) {
        const waiter = waitersByHandler.get(onError);

        if (!waiter) {
            return false;
        }
        waiter.addJob(id);
        this.#pending.set(seq, waiter);
        this.#hasNewJobs = true;
        this.#scheduleFlush();
        return true;
    }

    onConfirmed(/** @type {number} */ seq) {
        this.#pending.get(seq)?.finishStep();
        this.#pending.delete(seq);
    }

    onFailed(/** @type {number} */ seq) {
        this.#pending.delete(seq);
    }

    onRequestDone(/** @type {number} */ requestId) {
        if (requestId === this.#flushId) {
            this.#isFlushing = false;
            this.#scheduleFlush();
        }
    }

    /** Waits for the end of the turn, since a flush would split that turn's batch. */
    #scheduleFlush() {
        if (this.#hasNewJobs && !this.#isFlushing) {
            this.#isFlushing = true;
            setImmediate(this.#flush);
        }
    }

    #flush = () => {
        this.#hasNewJobs = false;
        // A queue holds its transport open until its jobs have settled, so we don't need a hold.
        if (this.hasPending) {
            this.#flushId = this.#startFlush();
        } else {
            this.#isFlushing = false;
        }
    };
}

module.exports = { Confirmations, Waiter };
