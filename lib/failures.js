// @ts-check
'use strict';

const { nextTicket } = require('./native/transport.js');

/** @import { SendError } from '../index.js' */
/** @typedef {{ count: number, errors: SendError[], until: number }} Period - the messages below a ticket */

/** A service may never call `flush()`. So only so many errors are kept for it. */
const MAX_ERRORS = 100;

/** The failed messages of a manager that `flush()` has not reported yet. */
class Failures {
    /** One for each `flush()` that runs, and the last for the messages since. @type {Period[]} */
    #periods = [{ count: 0, errors: [], until: Infinity }];

    /** @type {(error: SendError, count: number, firstTicket: number) => void} */
    add = (error, count, firstTicket) => {
        const period = /** @type {Period} */ (
            this.#periods.find(({ until }) => firstTicket < until)
        );

        period.count += count;
        if (period.errors.length < MAX_ERRORS) {
            period.errors.push(error);
        }
    };

    /**
     * @param {() => Promise<unknown>} flush - waits for all messages so far
     * @throws {AggregateError} if one of them has failed
     */
    async reportAfter(flush) {
        // A flush that still runs has a part of these messages.
        const periods = [...this.#periods];
        const own = Object.assign(periods[periods.length - 1], { until: nextTicket() });

        this.#periods.push({ count: 0, errors: [], until: Infinity });
        await flush();
        this.#periods.splice(this.#periods.indexOf(own), 1);

        const errors = periods.flatMap(period => period.errors).slice(0, MAX_ERRORS);
        const count = periods.reduce((sum, period) => sum + period.count, 0);

        if (count > 0) {
            throw new AggregateError(
                errors,
                `${count} of the messages failed. The first error: ${errors[0].message}`,
            );
        }
    }
}

exports.Failures = Failures;
