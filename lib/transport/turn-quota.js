'use strict';

// Imported so that fake timers in the user's tests can't replace it.
const { setImmediate } = require('node:timers');

const { now } = require('../util/time.js');

/** The minimum assumed cost of a batch, so that noise can't raise an idle loop's quota. */
const MIN_BATCH_MS = 2;
/** Caps the quota's growth per turn, since cheap callbacks may be followed by expensive ones. */
const MAX_GROWTH = 3;
/** Working off a backlog may take up to this multiple of the time spent on other work. */
const TIME_RATIO = 3;
/**
 * Caps how fast our estimate of other work can grow per turn. Work that a callback defers, for
 * example by awaiting a timer, looks like other work, so a burst could otherwise raise its own
 * quota.
 */
const MAX_ESTIMATE_GROWTH = 1.1;

/** Shared by all transports on this thread, so that they don't count each other as other work. */
const totalCallbackMs = { events: 0, notifications: 0 };

/**
 * Decides how many batches of events, or of notifications such as replies and completions, to
 * handle per event loop turn.
 *
 * One batch per turn keeps a burst from stalling timers and sockets. But if other work makes each
 * turn long, that rate is so low that the process would never catch up. So while there's a backlog,
 * the quota grows with the time spent elsewhere in the event loop.
 *
 * To events, notifications are other work: loops that await `publish()` or a call can take any
 * amount of time, and events that fall behind are lost. The reverse isn't true, or each quota would
 * keep raising the other.
 */
class TurnQuota {
    #kind;
    /** How long a turn would take without our callbacks. */
    #otherWorkMs = 0;
    /** The number of consecutive turns that handled a single batch or cleared the backlog. */
    #smallTurns = 0;
    /**
     * The last turn, if it left a backlog.
     *
     * @type {{ batches: number, callbackMs: number, startedAt: number, totalBefore: number } |
     *     undefined}
     */
    #behind;

    /** @param {keyof typeof totalCallbackMs} kind - what the batches hold */
    constructor(kind) {
        this.#kind = kind;
    }

    /** The time that this thread has spent on callbacks that don't count as other work. */
    get #totalMs() {
        const { events, notifications } = totalCallbackMs;

        return this.#kind === 'events' ? events : events + notifications;
    }

    /**
     * Runs one turn.
     *
     * @param {() => boolean} handleBatch - returns whether more batches are waiting
     * @param {() => void} [scheduleRest] - schedules the immediates that finish these batches
     * @returns {boolean} whether more batches are waiting
     */
    run(handleBatch, scheduleRest = () => {}) {
        const startedAt = now();
        const limit = this.#limit(startedAt);
        let batches = 0;
        let hasMore;

        do {
            hasMore = handleBatch();
            batches += 1;
        } while (hasMore && batches < limit && now() - startedAt < TIME_RATIO * this.#otherWorkMs);
        this.#smallTurns = hasMore && batches > 1 ? 0 : this.#smallTurns + 1;
        this.#behind = undefined;
        if (hasMore) {
            this.#measure(batches, startedAt, scheduleRest);
        } else {
            scheduleRest();
        }
        return hasMore;
    }

    #limit(/** @type {number} */ time) {
        if (!this.#behind) {
            return 1;
        }
        const { batches, callbackMs, startedAt, totalBefore } = this.#behind;
        const unexplainedMs = time - startedAt - (this.#totalMs - totalBefore);
        const ceiling = this.#smallTurns > 1 ? Infinity : MAX_ESTIMATE_GROWTH * this.#otherWorkMs;

        this.#otherWorkMs = Math.min(unexplainedMs, ceiling);
        const batchMs = (callbackMs + unexplainedMs - this.#otherWorkMs) / batches;
        const affordable = Math.floor(
            (TIME_RATIO * this.#otherWorkMs) / Math.max(batchMs, MIN_BATCH_MS),
        );

        return Math.max(1, Math.min(affordable, MAX_GROWTH * batches));
    }

    /**
     * Times this turn's callbacks, including their promise continuations and immediates.
     *
     * @type {(batches: number, startedAt: number, scheduleRest: () => void) => void}
     */
    #measure(batches, startedAt, scheduleRest) {
        const turn = { batches, callbackMs: 0, startedAt, totalBefore: this.#totalMs };
        let since = startedAt;
        const stop = () => {
            const elapsed = now() - since;

            turn.callbackMs += elapsed;
            totalCallbackMs[this.#kind] += elapsed;
        };

        this.#behind = turn;
        // A tick queued from a microtask runs after all other microtasks.
        Promise.resolve().then(() => process.nextTick(stop));
        setImmediate(() => (since = now()));
        scheduleRest();
        setImmediate(stop);
    }
}

exports.TurnQuota = TurnQuota;
