'use strict';

const { now } = require('../../util/time.js');
const { commonErrors, groupErrors } = require('./reasons.js');

/** @typedef {Awaited<ReturnType<typeof commonErrors>>} Sample */

/** Bounds the cost of a poll, however many queues have dead letters. */
const QUEUES_PER_POLL = 5;

/** How long to trust a sample while the count stays the same, which other dead letters can do too. */
const KEPT_MS = 15_000;

/** How many of a queue's errors to keep for each broker, and to show for the fleet. */
const MAX_ERRORS = { kept: 5, shown: 3 };

/** Keeps a sample of each queue's errors on one broker. Without dead letters, it sends nothing. */
class ErrorWatch {
    #connection;
    /** @type {Map<string, Sample & { at: number, dead: number }>} */
    #samples = new Map();

    constructor(/** @type {import('./connection.js').Connection} */ connection) {
        this.#connection = connection;
    }

    /**
     * Renews the oldest of the samples that are out of date, and the largest queue's first.
     *
     * @param {Map<string, import('./types.js').Counts>} counts
     * @returns {Promise<Map<string, Sample>>} keyed by queue
     */
    async advance(counts) {
        // A sample that outnumbers its queue describes dead letters that are gone.
        this.#samples = new Map(
            [...this.#samples].filter(([key, { sampled }]) => {
                const dead = counts.get(key)?.dead ?? 0;
                return dead > 0 && sampled <= dead;
            }),
        );
        const outdated = [...counts]
            .filter(([, { dead }]) => dead > 0)
            .map(([key, { dead }]) => ({ dead, key, last: this.#samples.get(key) }))
            .filter(({ dead, last }) => last?.dead !== dead || now() - last.at > KEPT_MS)
            .sort((a, b) => (a.last?.at ?? 0) - (b.last?.at ?? 0) || b.dead - a.dead);

        await Promise.all(
            outdated.slice(0, QUEUES_PER_POLL).map(async ({ dead, key }) => {
                const { errors, sampled } = await commonErrors(this.#connection, key);

                errors.splice(MAX_ERRORS.kept);
                this.#samples.set(key, { at: now(), dead, errors, sampled });
            }),
        );
        return this.#samples;
    }
}

/**
 * Combines the brokers' samples of a queue.
 *
 * @type {(samples: Sample[], total: number) => import('./types.js').Reasons}
 */
function combineSamples(samples, total) {
    return {
        errors: groupErrors(samples.flatMap(({ errors }) => errors)).slice(0, MAX_ERRORS.shown),
        sampled: samples.reduce((sum, { sampled }) => sum + sampled, 0),
        total,
    };
}

exports.ErrorWatch = ErrorWatch;
exports.combineSamples = combineSamples;
