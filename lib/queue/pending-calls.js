'use strict';

const { clearTimeout, setTimeout } = require('node:timers');

const { MAX_TIMER_MS } = require('../util/time.js');

/** @import { CallStats } from '../../index.js' */

/**
 * Follows an rpc client's calls, to count them by outcome in `stats().calls`. It has no effect on
 * delivery.
 *
 * rpc doesn't report timeouts to its queue or its hooks, so we run a timer next to each of its own.
 * As for the caller, only the first outcome counts, so a late or duplicate reply is ignored.
 */
class PendingCalls {
    /** By request ID. @type {Map<unknown, { counters: CallStats, timer?: NodeJS.Timeout }>} */
    #calls = new Map();
    #stats;

    constructor(/** @type {import('../transport/call-stats.js').CallStats} */ stats) {
        this.#stats = stats;
    }

    /** @type {(id: string, service: string) => void} */
    add(id, service) {
        this.#calls.set(id, { counters: this.#stats.of(service), timer: undefined });
    }

    /**
     * Starts a call's timeout. Call this when `send()` resolves, which is when rpc starts its own.
     *
     * @type {(id: string, timeoutMs: number) => void}
     */
    startTimer(id, timeoutMs) {
        const call = this.#calls.get(id);

        if (call) {
            call.timer = setTimeout(this.#onTimeout, Math.min(timeoutMs, MAX_TIMER_MS), id).unref();
        }
    }

    /** @type {(id: unknown, outcome: keyof CallStats) => void} */
    finish(id, outcome) {
        const call = this.#calls.get(id);

        if (call) {
            this.#calls.delete(id);
            clearTimeout(call.timer);
            call.counters[outcome] += 1;
        }
    }

    #onTimeout = (/** @type {string} */ id) => this.finish(id, 'timeout');
}

exports.PendingCalls = PendingCalls;
