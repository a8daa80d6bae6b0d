'use strict';

const { sendError } = require('./send-error.js');
const { nextSeq } = require('./index.js');

/** @import { SendError } from '../../index.js' */
/**
 * @typedef {object} Period - the failures among messages sent between two `flush()` calls
 * @property {number} count - how many messages failed
 * @property {SendError[]} errors - one per failed batch
 * @property {number} endSeq - the exclusive upper bound on this period's sequence numbers
 * @property {number} reportedSeq - the sequence number at which its own flush finished
 */

/** Caps the errors we keep, since a service may never call `flush()`. */
const MAX_ERRORS = 100;

/** @returns {Period} */
const newPeriod = () => ({ count: 0, errors: [], endSeq: Infinity, reportedSeq: Infinity });

/**
 * Collects a manager's failed messages until `manager.flush()` reports them. Sequence numbers tell
 * us whether a message was sent before or after a given flush.
 */
class FlushFailures {
    /**
     * One period per `flush()` in progress, plus a final one for messages sent since.
     *
     * @type {Period[]}
     */
    #periods = [newPeriod()];
    /**
     * The periods with failures that a flush may still report. All flushes share this list, since
     * thousands can be pending in an outage.
     *
     * @type {Period[]}
     */
    #failedPeriods = [];

    /**
     * Records a failed batch of `count` messages.
     *
     * @type {(error: SendError, count: number, firstSeq: number) => void}
     */
    add = (error, count, firstSeq) => {
        const period = /** @type {Period} */ (
            this.#periods.find(({ endSeq }) => firstSeq < endSeq)
        );

        if (period.count === 0) {
            this.#failedPeriods.push(period);
        }
        period.count += count;
        if (period.errors.length < MAX_ERRORS) {
            period.errors.push(error);
        }
    };

    /**
     * Runs a flush, then reports any failures among the messages sent before it.
     *
     * @param {() => Promise<number | undefined>} flush - waits for all messages sent so far, and
     *     resolves with how many are still waiting for a broker to accept them
     * @throws {AggregateError} if any of those messages failed or are still waiting
     */
    async reportAfter(flush) {
        const ownPeriod = this.#periods[this.#periods.length - 1];

        ownPeriod.endSeq = nextSeq();
        this.#periods.push(newPeriod());
        const waiting = await flush();
        const periods = this.#finish(ownPeriod);
        const errors = periods.flatMap(period => period.errors).slice(0, MAX_ERRORS);
        const count = periods.reduce((sum, period) => sum + period.count, 0);

        if (waiting) {
            const cause =
                'every broker is rejecting writes. They will be sent as soon as one recovers';

            errors.push(sendError('ERR_OUTCOME_UNKNOWN', `${waiting} of the messages`, cause));
        }
        if (errors.length > 0) {
            throw new AggregateError(
                errors,
                count > 0
                    ? `${count} of the messages failed. First error: ${errors[0].message}`
                    : errors[0].message,
            );
        }
    }

    /**
     * Finishes a flush, and returns the failed periods that it covers, oldest first. A flush covers
     * its own period, and those of any flushes that were in progress when it began.
     */
    #finish(/** @type {Period} */ ownPeriod) {
        const beganAt = ownPeriod.endSeq;
        const covered = this.#failedPeriods.filter(
            ({ endSeq, reportedSeq }) => endSeq <= beganAt && beganAt < reportedSeq,
        );

        ownPeriod.reportedSeq = nextSeq();
        this.#periods.splice(this.#periods.indexOf(ownPeriod), 1);
        // Forget the periods that were reported before the oldest remaining flush began.
        this.#failedPeriods = this.#failedPeriods.filter(
            ({ reportedSeq }) => reportedSeq >= this.#periods[0].endSeq,
        );
        return covered.sort((a, b) => a.endSeq - b.endSeq);
    }
}

exports.FlushFailures = FlushFailures;
