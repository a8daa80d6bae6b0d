// @ts-check
'use strict';

const { nextTicket, sendError } = require('../native/transport.js');

/** @import { SendError } from '../../index.js' */
/**
 * @typedef {object} Period - the failures among the messages sent from one `flush()` to the next
 * @property {number} count - how many messages have failed
 * @property {SendError[]} errors - one for each failed batch
 * @property {number} endTicket - the messages of this period have lower tickets than this
 */

/**
 * A service may never call `flush()`, so the number of errors that are kept for it needs a limit.
 */
const MAX_ERRORS = 100;

/**
 * Collects the failed messages of a manager until `manager.flush()` reports them. Each message has
 * a *ticket*, a number that grows with each send. The ticket tells whether a message was sent
 * before or after a `flush()`.
 */
class Failures {
    /**
     * One period for each `flush()` that is under way, and a last one for the messages sent since.
     *
     * @type {Period[]}
     */
    #periods = [{ count: 0, errors: [], endTicket: Infinity }];

    /**
     * Records that a batch of `count` messages has failed.
     *
     * @type {(error: SendError, count: number, firstTicket: number) => void}
     */
    add = (error, count, firstTicket) => {
        const period = /** @type {Period} */ (
            this.#periods.find(({ endTicket }) => firstTicket < endTicket)
        );

        period.count += count;
        if (period.errors.length < MAX_ERRORS) {
            period.errors.push(error);
        }
    };

    /**
     * Runs a flush, and then reports the failures of the messages that were sent before it.
     *
     * @param {() => Promise<number | undefined>} flush - waits for all messages so far, and counts
     *     those that are still waiting for a broker to accept them
     * @throws {AggregateError} if one of those messages has failed or is still waiting
     */
    async reportAfter(flush) {
        // The periods of earlier flushes that are still under way count for this flush, too.
        const periods = [...this.#periods];
        const ownPeriod = Object.assign(periods[periods.length - 1], { endTicket: nextTicket() });

        this.#periods.push({ count: 0, errors: [], endTicket: Infinity });
        const waiting = await flush();

        this.#periods.splice(this.#periods.indexOf(ownPeriod), 1);

        const errors = periods.flatMap(period => period.errors).slice(0, MAX_ERRORS);
        const count = periods.reduce((sum, period) => sum + period.count, 0);

        if (waiting) {
            const cause =
                'every broker is refusing writes. They will be sent as soon as one recovers';

            errors.push(sendError('ERR_OUTCOME_UNKNOWN', `${waiting} of the messages`, cause));
        }
        if (errors.length > 0) {
            throw new AggregateError(
                errors,
                count > 0
                    ? `${count} of the messages failed. The first error: ${errors[0].message}`
                    : errors[0].message,
            );
        }
    }
}

exports.Failures = Failures;
