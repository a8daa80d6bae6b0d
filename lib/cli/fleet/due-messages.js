'use strict';

// Tells due messages that are waiting for a busy consumer from those that nobody is moving.

const { Durations } = require('./durations.js');
const { STALLED_SECONDS } = require('./problems.js');

/** @typedef {import('./consumers.js').Consumer} Consumer */
/** @typedef {import('./types.js').Counts} Counts */

/**
 * How long a consumer must seem to be below its limit before we believe it. One that has just
 * filled its last slot takes a second to say so, or longer if the handler blocks the event loop. In
 * a large pool, some consumer is always at that point.
 */
const BELOW_LIMIT_MS = 1000 * STALLED_SECONDS;

/**
 * A consumer at its concurrency limit only moves due messages once it has a free slot. While all of
 * a queue's live consumers on a broker are that busy, those messages are backlog, and not overdue.
 */
class DueWatch {
    #durations = new Durations();
    /** How many messages were due in the previous count, by queue. @type {Map<string, number>} */
    #lastDue = new Map();

    /**
     * Corrects one broker's counts in place.
     *
     * @param {Map<string, Counts>} counts - keyed by queue
     * @param {import('./consumers.js').Clients['consumers']} consumers
     * @param {number} listedAt - when the consumers were listed
     */
    countBacklog(counts, consumers, listedAt) {
        const durations = this.#durations.next(listedAt);
        const hasLasted = (/** @type {string} */ id) =>
            durations.hasLasted(id, BELOW_LIMIT_MS, listedAt);
        const lastDue = this.#lastDue;

        this.#durations = durations;
        this.#lastDue = new Map();
        for (const [queue, count] of [...counts].filter(([, { due }]) => due > 0)) {
            const live = (consumers.get(queue) ?? []).filter(isLive);
            const belowLimit = live.filter(({ isAtLimit }) => !isAtLimit);
            // With short jobs, a consumer never waits long enough to show that it's at its limit. It
            // moves some due messages with each read, so a large batch can take minutes.
            const areMoving = count.due < (lastDue.get(queue) ?? 0);
            const free = belowLimit.filter(
                ({ isBlocked, owner }) =>
                    (!areMoving && hasLasted(`${queue} ${owner}`)) || isBlocked,
            );
            const hasWatchedLongEnough = hasLasted(queue);

            this.#lastDue.set(queue, count.due);
            if (live.length === 0 || free.length > 0) {
                continue;
            }
            count.overdue = 0;
            // Until we can tell, the messages stay due, which makes `doctor` wait for the answer.
            if (belowLimit.length === 0 || hasWatchedLongEnough) {
                count.waiting += count.due;
                // These were counted one after the other, so `due` can be the larger.
                count.delayed = Math.max(count.delayed - count.due, 0);
                count.due = 0;
            }
        }
    }
}

const isLive = (/** @type {Consumer} */ { idle }) => idle < STALLED_SECONDS;

exports.DueWatch = DueWatch;
