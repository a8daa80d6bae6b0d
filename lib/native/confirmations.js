'use strict';

// Tells `manager.sendAndConfirm()` when a broker has stored its job. This only observes: the job
// takes the same path as any other that has an error handler.

// Imported so that fake timers in the user's tests can't replace it.
const { setImmediate } = require('node:timers');

/**
 * The lists that `collectConfirmations` has returned. They're keyed by error handler, since that's
 * the only value of ours that core's `send()` passes on to the transport.
 *
 * @type {WeakMap<Function, Promise<string>[]>}
 */
const listsByHandler = new WeakMap();

/**
 * Returns an empty list, which gains a promise whenever a job reaches a transport with this error
 * handler. The promise resolves with the job's ID once it's confirmed. If the job fails, the
 * handler is called instead.
 */
function collectConfirmations(/** @type {Function} */ onError) {
    /** @type {Promise<string>[]} */
    const list = [];

    listsByHandler.set(onError, list);
    return list;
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
    /** Resolves each job's promise, by sequence number. @type {Map<number, () => void>} */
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
        const list = listsByHandler.get(onError);

        if (!list) {
            return false;
        }
        list.push(new Promise(resolve => this.#pending.set(seq, () => resolve(id))));
        this.#hasNewJobs = true;
        this.#scheduleFlush();
        return true;
    }

    onConfirmed(/** @type {number} */ seq) {
        this.#pending.get(seq)?.();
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

module.exports = { Confirmations, collectConfirmations };
