// @ts-check
'use strict';

/** Remembers since when each symptom has been seen. One instance serves one snapshot. */
class Durations {
    /** @type {Map<string, number>} */
    #since = new Map();
    #before;
    #now;

    constructor(now = 0, /** @type {Map<string, number>} */ before = new Map()) {
        this.#before = before;
        this.#now = now;
    }

    /** Starts the next snapshot. A symptom that it doesn't ask about has ended. */
    next(/** @type {number} */ now) {
        return new Durations(now, this.#since);
    }

    /**
     * Records a symptom, and tells whether it had lasted for `ms` at the time `asOf`.
     *
     * @type {(id: string, ms: number, asOf: number) => boolean}
     */
    hasLasted(id, ms, asOf) {
        const since = this.#before.get(id) ?? this.#now;

        this.#since.set(id, since);
        return Math.max(0, asOf - since) >= ms;
    }
}

exports.Durations = Durations;
