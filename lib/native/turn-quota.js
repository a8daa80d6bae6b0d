// @ts-check
'use strict';

// Not the global one: fake timers in a service's tests would stop it.
const { setImmediate } = require('node:timers');

const { now } = require('../util/time.js');

/** A batch is assumed to take at least this long, so that noise can't raise an idle loop's quota. */
const MIN_BATCH_MS = 2;
/** Cheap callbacks may be followed by expensive ones, so the quota only grows by this factor per turn. */
const MAX_GROWTH = 3;
/** A backlog may take this many times as long as the rest of the turn. */
const TIME_RATIO = 3;
/**
 * Work that a callback puts off, such as after awaiting a timer, looks like the rest of the turn.
 * To keep a burst from raising its own quota that way, our estimate only rises by this factor per turn.
 */
const MAX_ESTIMATE_GROWTH = 1.1;

/** The measured time of all transports in this thread, so that none counts another's as the user's work. */
let totalCallbackMs = 0;

/**
 * Decides how many batches of replies, events and completions one turn of the event loop handles.
 *
 * One batch per turn keeps a burst from stalling timers and sockets. But if other work makes each
 * turn long, one batch per turn is a very low rate, and the process would fall behind for good. So
 * while there's a backlog, the quota grows with the time that the rest of the event loop takes.
 */
class TurnQuota {
    /** How long a turn would take without our callbacks. */
    #otherWorkMs = 0;
    /** For how many turns in a row we've handled just one batch. */
    #smallTurns = 0;
    /**
     * The last turn, if it left a backlog.
     *
     * @type {{ batches: number, callbackMs: number, startedAt: number, totalBefore: number } | undefined}
     */
    #behind;

    /**
     * Runs one turn.
     *
     * @param {() => boolean} handleBatch - returns whether more batches are waiting
     * @param {() => void} scheduleRest - schedules the immediates that finish these batches
     * @returns {boolean} whether more batches are waiting
     */
    run(handleBatch, scheduleRest) {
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
        const unexplainedMs = time - startedAt - (totalCallbackMs - totalBefore);
        const ceiling = this.#smallTurns > 1 ? Infinity : MAX_ESTIMATE_GROWTH * this.#otherWorkMs;

        this.#otherWorkMs = Math.min(unexplainedMs, ceiling);
        const batchMs = (callbackMs + unexplainedMs - this.#otherWorkMs) / batches;
        const affordable = Math.floor(
            (TIME_RATIO * this.#otherWorkMs) / Math.max(batchMs, MIN_BATCH_MS),
        );

        return Math.max(1, Math.min(affordable, MAX_GROWTH * batches));
    }

    /**
     * Times the callbacks of this turn, along with their promise continuations and immediates.
     *
     * @type {(batches: number, startedAt: number, scheduleRest: () => void) => void}
     */
    #measure(batches, startedAt, scheduleRest) {
        const turn = { batches, callbackMs: 0, startedAt, totalBefore: totalCallbackMs };
        let since = startedAt;
        const stop = () => {
            const elapsed = now() - since;

            turn.callbackMs += elapsed;
            totalCallbackMs += elapsed;
        };

        this.#behind = turn;
        // A tick that's queued by a microtask runs after all other microtasks.
        Promise.resolve().then(() => process.nextTick(stop));
        setImmediate(() => (since = now()));
        scheduleRest();
        setImmediate(stop);
    }
}

exports.TurnQuota = TurnQuota;
