'use strict';

const { Histogram } = require('../util/histogram.js');

/** @typedef {ReturnType<typeof createCounters>} HandlerCounters */

/**
 * Each queue has over 50 Prometheus series, and some processes create a queue per task. Beyond this
 * many, new queues share one set of counters.
 */
const MAX_QUEUES = 100;
const OTHER_QUEUES = '(other)';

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
    /** @type {Map<string, HandlerCounters>} */
    #queues = new Map();

    /** Returns the counters for a new reader to update. */
    of(/** @type {string} */ queue) {
        const name = this.nameOf(queue);
        const counters = this.#queues.get(name) ?? createCounters();

        this.#queues.set(name, counters);
        return counters;
    }

    /** Returns the name under which a queue is counted. */
    nameOf(/** @type {string} */ queue) {
        return this.#queues.has(queue) || this.#queues.size < MAX_QUEUES ? queue : OTHER_QUEUES;
    }

    /** The names of the queues that have handled or skipped a message. */
    get names() {
        return [...this.#queues]
            .filter(([, counters]) => counters.handled + counters.skipped > 0)
            .map(([name]) => name);
    }

    snapshot(/** @type {string} */ name) {
        const { failed, handled, handlerTime, skipped, waitTime } =
            this.#queues.get(name) ?? createCounters();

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
