'use strict';

// Implements `skipLateCalls`, as described in docs/overload.md. Nothing here reads a clock or does
// I/O. All times are in ms.

/**
 * A service counts as overloaded once it's been skipping calls for this long. Until then, it may
 * just be catching up after a pause.
 */
const CATCH_UP_MS = 1000;

/**
 * Once a request has been late, the service counts as behind for as long as others keep waiting for
 * more than this fraction of their timeout. Otherwise, a backlog could hover just below the
 * timeout, where nothing is skipped but every reply is too late.
 */
const NEARLY_LATE = 0.75;

/** Bounds memory use, since timeouts come from the network and can take any number of values. */
const MAX_RUNS = 10_000;

/** An earlier timestamp is either in seconds or from a clock that was never set. */
const MIN_TIMESTAMP = Date.UTC(2020, 0);

/**
 * @typedef {object} Source - where a batch of messages was read from
 * @property {string} endpoint - the broker's `host:port`
 * @property {number} emptyAt - when the queue was last empty on that broker, by this process's
 *     monotonic clock, or `-Infinity` if we've never seen it empty
 */

/**
 * Estimates how long a message waited in its queue.
 *
 * The packet's timestamp comes from another host's clock, which may be wrong. But a message can't
 * have been waiting since before its queue was last empty, so we cap the estimate there. That way,
 * clock skew can't affect a service that's keeping up.
 *
 * @param {unknown} sentAt - the packet's timestamp, in Unix milliseconds
 * @param {number} unixMs - the current time, in Unix milliseconds
 * @param {number} sinceEmptyMs - the time since the queue was last empty
 * @returns {number} 0 if the packet has no plausible timestamp
 */
function timeInQueue(sentAt, unixMs, sinceEmptyMs) {
    const hasTimestamp = typeof sentAt === 'number' && sentAt >= MIN_TIMESTAMP;

    return hasTimestamp ? Math.max(0, Math.min(unixMs - sentAt, sinceEmptyMs)) : 0;
}

/**
 * Decides which of a queue's rpc requests have waited too long to be worth starting.
 *
 * A request is late once its timeout has passed. Skipping only those wouldn't clear an overload,
 * because the rest would start just before their deadlines and finish after them. So once the
 * service is overloaded, the cutoff drops to half the timeout.
 *
 * We track overload separately for each broker and timeout, because a backlog that's too long for
 * one client may be fine for another.
 */
class LateCalls {
    /**
     * When each current run of late requests started and was last extended, by broker and timeout.
     *
     * @type {Map<string, { first: number, last: number }>}
     */
    #runs = new Map();
    #lastSkipAt = -Infinity;

    /** Whether a request has been skipped so recently that the backlog is probably still late. */
    isSkipping(/** @type {number} */ time) {
        return time - this.#lastSkipAt < CATCH_UP_MS;
    }

    /**
     * @param {unknown} timeout - the packet's timeout. Ignored unless it's a positive number
     * @param {number} waitedMs - the result of `timeInQueue`
     * @param {Source} source
     * @param {number} time - the current time, on the same clock as `source.emptyAt`
     */
    isLate(timeout, waitedMs, { emptyAt, endpoint }, time) {
        if (typeof timeout !== 'number' || timeout <= 0) {
            return false;
        }
        if (this.#runs.size === 0 && waitedMs <= timeout) {
            return false;
        }
        const key = `${endpoint} ${timeout}`;
        const previous = this.#runs.get(key);
        // A run is over once the queue empties, or nothing extends it for a full timeout.
        const isOngoing =
            previous &&
            emptyAt <= previous.first &&
            time - previous.last <= Math.max(timeout, CATCH_UP_MS);
        const run = isOngoing ? previous : { first: time, last: time };
        const isStillBehind = isOngoing && waitedMs > NEARLY_LATE * timeout;
        const isOverloaded = (isStillBehind ? time : run.last) - run.first >= CATCH_UP_MS;
        const isLate = waitedMs > (isOverloaded ? timeout / 2 : timeout);

        if (isLate) {
            this.#lastSkipAt = time;
        }
        if (isLate || isStillBehind) {
            this.#remember(key, { first: run.first, last: time });
        } else if (!isOngoing || (!isOverloaded && waitedMs <= timeout / 2)) {
            // If the run was still going, its late requests were strays, such as retries after a
            // crash.
            this.#runs.delete(key);
        }
        return isLate;
    }

    /** @type {(key: string, run: { first: number, last: number }) => void} */
    #remember(key, run) {
        this.#runs.delete(key);
        if (this.#runs.set(key, run).size > MAX_RUNS) {
            const [stalest] = this.#runs.keys();

            this.#runs.delete(stalest);
        }
    }
}

module.exports = { LateCalls, timeInQueue };
