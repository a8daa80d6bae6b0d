// @ts-check
'use strict';

const { CONFIG } = require('../config.js');

/** @import { Message, Poll, PollResult } from '../types.js' */
/** @typedef {{ message: Message, position: number }} Entry - it is taken after `position` more pops, at the latest */

/**
 * The messages of one sender that may still be in one list of one broker.
 *
 * A list is FIFO. So if it has the length L, only our last L messages can be in it. That says
 * little if others share a long list. Then each poll locates our newest message, the marker. How
 * far it has moved by the next poll is how far all older ones have moved. Another sender's message
 * would make a simpler marker, but it could be huge.
 *
 *     poll 1:  head [ . B . . A . ] tail    A has position 2. B, the marker, has 5
 *     poll 2:  head [ C . . B . ] tail      B has 2, so 3 were popped, and A is gone. C is the marker
 *
 * Delayed messages wait in a sorted set, and enter the list in their own order. So they need a
 * backlog of their own.
 */
class Backlog {
    /** In the order of the sorted set. @type {Message[]} */
    #delayed = [];
    /** Oldest first. @type {Entry[]} */
    #entries = [];
    #key;
    /** @type {Entry | undefined} */
    #marker;
    #onTaken;
    #polledLength = 0;
    /** So many entries had left the list at this time. */
    #popped = { at: -Infinity, count: 0 };

    /**
     * @param {string} key
     * @param {number} now
     * @param {(message: Message) => void} onTaken
     */
    constructor(key, now, onTaken) {
        this.#key = key;
        this.#onTaken = onTaken;
        this.pollAt = now + CONFIG.pollInterval;
    }

    get isEmpty() {
        return this.#entries.length + this.#delayed.length === 0;
    }

    get messages() {
        return [...this.#entries.map(entry => entry.message), ...this.#delayed];
    }

    /**
     * Whether we would know the order of the list. Not if a delayed message sorts before one that
     * is due already: that one may have left the sorted set first.
     *
     * @param {Message} message
     * @param {number} now
     */
    canOrder(message, now) {
        return (this.#delayed[this.#rankOf(message)]?.delay?.dueAt ?? Infinity) > now;
    }

    /**
     * The broker has confirmed a write.
     *
     * @param {Message} message
     * @param {{ length?: number, now: number, sentAt: number }} reply - without a length if it is delayed
     */
    add(message, { length, now, sentAt }) {
        if (length === undefined) {
            this.#delayed.splice(this.#rankOf(message), 0, message);
        } else {
            this.#entries.push({ message, position: length });
            this.#release(length, sentAt, now);
        }
    }

    /** Lets go of the messages that the outbox has forgotten. */
    prune() {
        this.#delayed = this.#delayed.filter(message => message.isKept);
        this.#entries = this.#entries.filter(entry => entry.message.isKept);
        this.#popped.count = 0;
    }

    /**
     * @param {number} sentAt
     * @returns {[Poll, (result: PollResult, now: number) => void]} the question, and what takes its answer
     */
    poll(sentAt) {
        const newest = this.#polledLength > 0 ? this.#entries.at(-1) : undefined;
        const asked = newest ? [...new Set([this.#marker ?? newest, newest])] : [];
        const packets = asked.map(entry => entry.message.packet);

        this.pollAt = Infinity;
        return [
            { asksNextDue: this.#delayed.length > 0, key: this.#key, packets },
            (result, now) => this.#onPollResult(result, { asked, now, sentAt }),
        ];
    }

    /**
     * @param {PollResult} result
     * @param {{ asked: Entry[], now: number, sentAt: number }} poll - it asked for the marker and the newest entry
     */
    #onPollResult({ length, nextDue = -Infinity, positions = [] }, { asked, now, sentAt }) {
        const newest = asked.at(-1);
        const [markerPosition, newestPosition = markerPosition] = positions;
        const scanned = length && markerPosition ? length - markerPosition : 0;

        this.pollAt = now + pollDelay(scanned, asked[0]?.message.packet.length ?? 0);
        if (length === undefined) {
            return;
        }
        if (newest && positions.length > 0) {
            this.#followMarker(markerPosition);
            this.#setMarker(newest, newestPosition);
        }
        // These have left the sorted set, so they are in the list, or were.
        const due = countWhile(this.#delayed, one => score(one) < nextDue);

        for (const message of this.#delayed.splice(0, due)) {
            this.#entries.push({ message, position: length });
        }
        this.#polledLength = length;
        this.#release(length, sentAt, now);
    }

    #rankOf(/** @type {Message} */ message) {
        return countWhile(this.#delayed, one => isBefore(one, message));
    }

    /** The entries up to the marker have moved as far as it has. */
    #followMarker(/** @type {number} */ position) {
        if (this.#marker) {
            const pops = this.#marker.position - position;
            // `imq-announcer drain` can put messages back in front of ours. That moves all of them.
            const count = pops < 0 ? Infinity : this.#entries.lastIndexOf(this.#marker) + 1;

            this.#entries.slice(0, count).forEach(entry => (entry.position -= pops));
        }
    }

    /**
     * @param {Entry} newest
     * @param {number} position
     */
    #setMarker(newest, position) {
        const entries = this.#entries;

        newest.position = position;
        // Each entry is ahead of the next one.
        for (let index = entries.lastIndexOf(newest) - 1; index >= 0; index -= 1) {
            entries[index].position = Math.min(
                entries[index].position,
                entries[index + 1].position - 1,
            );
        }
        this.#marker = position > 0 ? newest : undefined;
    }

    /**
     * Redis may die after a pop, and before it sends the message to the consumer. So a message
     * counts as taken only after one more round trip.
     *
     * @param {number} length
     * @param {number} sentAt - of the request that returned it
     * @param {number} now
     */
    #release(length, sentAt, now) {
        const entries = this.#entries;

        if (sentAt > this.#popped.at) {
            entries.splice(0, this.#popped.count).forEach(entry => this.#onTaken(entry.message));
            const count = Math.max(
                entries.length - length,
                countWhile(entries, one => one.position <= 0),
            );

            this.#popped = { at: now, count };
        }
    }
}

/** The more a poll has cost, the later comes the next. */
function pollDelay(/** @type {number} */ scanned, /** @type {number} */ bytes) {
    return Math.max(
        CONFIG.pollInterval,
        scanned / CONFIG.pollScanRate,
        bytes / CONFIG.pollByteRate,
    );
}

function score(/** @type {Message} */ message) {
    return message.delay?.score ?? 0;
}

/** The order of a sorted set in Redis. */
function isBefore(/** @type {Message} */ a, /** @type {Message} */ b) {
    return score(a) === score(b) ? a.packet < b.packet : score(a) < score(b);
}

/**
 * A binary search: all items that match come first.
 *
 * @template T
 * @param {T[]} items
 * @param {(item: T) => boolean} matches
 */
function countWhile(items, matches) {
    let [low, high] = [0, items.length];

    while (low < high) {
        const middle = (low + high) >> 1;

        [low, high] = matches(items[middle]) ? [middle + 1, high] : [low, middle];
    }
    return low;
}

exports.Backlog = Backlog;
