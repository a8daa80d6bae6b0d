// @ts-check
'use strict';

// The rule of the option `skipLateCalls`. docs/overload.md explains the idea. Nothing here reads a
// clock or does I/O. All times are in ms.

/**
 * A service that has been skipping for this long is overloaded. Before that, the service may only
 * be catching up after a pause.
 */
const CATCH_UP_MS = 1000;

/** No client was alive before this date. An earlier date is in seconds, or comes from an unset clock. */
const EARLIEST_DATE = Date.UTC(2020, 0);

/**
 * @typedef {object} Source - where a batch of messages was read
 * @property {string} endpoint - `host:port` of the broker
 * @property {number} emptyAt - when the queue was last empty on that broker, by the monotonic clock
 *     of this process. `-Infinity` if the queue was never seen empty
 */

/**
 * For how long a message has waited in its queue.
 *
 * The date in the packet comes from the clock of another host, which may be wrong. But a message
 * cannot have waited for longer than the time since its queue was last empty. So in a service that
 * keeps up, each message is young, whatever the clocks say.
 *
 * @param {unknown} sentAt - the date in the packet, in ms since 1970
 * @param {number} date - the present date, in ms since 1970
 * @param {number} sinceEmptyMs - the time since the queue was last empty
 * @returns {number} 0 if the packet has no date that makes sense
 */
function timeInQueue(sentAt, date, sinceEmptyMs) {
    const hasDate = typeof sentAt === 'number' && sentAt >= EARLIEST_DATE;

    return hasDate ? Math.max(0, Math.min(date - sentAt, sinceEmptyMs)) : 0;
}

/**
 * Decides which rpc requests of one queue have waited too long to be worth starting.
 *
 * A request is late when its timeout has passed. That alone does not end an overload: each other
 * request would start just before its deadline, and end after it. So once the service is overloaded,
 * the limit is half of the timeout, until the queue is empty. Each broker has a queue of its own.
 */
class LateCalls {
    /**
     * By broker: the time of the first late request since the queue was last empty there.
     *
     * @type {Map<string, number>}
     */
    #behindSince = new Map();

    /**
     * @param {unknown} timeout - the timeout in the packet. Only a positive number counts
     * @param {number} waitedMs - the result of `timeInQueue`
     * @param {Source} source
     * @param {number} time - the present time, by the clock of `source.emptyAt`
     */
    isLate(timeout, waitedMs, { emptyAt, endpoint }, time) {
        if (typeof timeout !== 'number' || timeout <= 0) {
            return false;
        }
        if (emptyAt > (this.#behindSince.get(endpoint) ?? Infinity)) {
            this.#behindSince.delete(endpoint);
        }
        const behindSince = this.#behindSince.get(endpoint) ?? time;
        const isLate = waitedMs > (time - behindSince >= CATCH_UP_MS ? timeout / 2 : timeout);

        if (isLate) {
            this.#behindSince.set(endpoint, behindSince);
        }
        return isLate;
    }
}

module.exports = { LateCalls, timeInQueue };
