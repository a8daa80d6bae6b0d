'use strict';

const { Histogram } = require('../util/histogram.js');

/** @typedef {ReturnType<typeof createCounters>} HandlerCounters */

/**
 * Beyond this many queues, we discard a queue's counters when its last reader closes. Otherwise, a
 * process that creates a queue per task would leak memory.
 */
const MAX_KEPT_QUEUES = 1000;

function createCounters() {
    return {
        failed: 0,
        handled: 0,
        handlerTime: new Histogram(),
        skipped: 0,
        waitTime: new Histogram(),
    };
}

/** The counters in `stats().queues` that readers maintain in JavaScript, by queue name. */
class HandlerStats {
    /** @type {Map<string, { readers: number, counters: HandlerCounters }>} */
    #queues = new Map();

    /** Returns the counters for a new reader to update. Call `release` when it closes. */
    acquire(/** @type {string} */ name) {
        const queue = this.#queues.get(name) ?? { readers: 0, counters: createCounters() };

        queue.readers += 1;
        this.#queues.set(name, queue);
        return queue.counters;
    }

    release(/** @type {string} */ name) {
        const queue = this.#queues.get(name);

        if (queue && --queue.readers === 0 && this.#queues.size > MAX_KEPT_QUEUES) {
            this.#queues.delete(name);
        }
    }

    /** The names of the queues that have handled or skipped a message. */
    get names() {
        return [...this.#queues]
            .filter(([, { counters }]) => counters.handled + counters.skipped > 0)
            .map(([name]) => name);
    }

    snapshot(/** @type {string} */ name) {
        const { failed, handled, handlerTime, skipped, waitTime } =
            this.#queues.get(name)?.counters ?? createCounters();

        return {
            failed,
            handled,
            handlerTime: handlerTime.snapshot(),
            skipped,
            waitTime: waitTime.snapshot(),
        };
    }
}

exports.HandlerStats = HandlerStats;
