'use strict';

// Implements `manager.withRetries()`, which is documented in index.d.ts.
//
// @imqueue/job catches its handler's errors, so our reader would never see them. The wrapper
// catches them first, and reports them to the reader directly.

const validate = require('../util/validate.js');
const { errorDetails } = require('../util/error-text.js');
const { now } = require('../util/time.js');

/** @import { RunningMessage } from './running-messages.js' */

const checkHandler = validate.primitive('function', 'a function', () => true);

const NOT_RETRIED =
    'a handler failed, and withRetries() cannot retry its job. Pass what it returns ' +
    'straight to onPop(), on a queue that uses this manager';
const TOO_LATE = 'the handler returned its delay after handlerTimeout, so it counts as failed';

/**
 * The job whose listeners are being called. @imqueue/job calls its handler before it awaits
 * anything, and only passes the job's data, which needn't be an object.
 *
 * @type {RunningMessage | undefined}
 */
let startingJob;

/** The reader calls this with each `atLeastOnce` job, and clears it once its listeners return. */
function setStartingJob(/** @type {RunningMessage | undefined} */ job) {
    startingJob = job;
}

/**
 * @param {(...args: any[]) => unknown} handler
 * @param {import('../util/logger.js').ThrottledLogger} logger
 * @returns {(...args: any[]) => Promise<any>}
 */
function withRetries(handler, logger) {
    checkHandler(handler, 'the handler');

    /** @this {unknown} */
    return async function (...args) {
        const job = startingJob;

        try {
            const delay = await handler.apply(this, args);

            if (job && typeof delay === 'number' && delay >= 0) {
                // The transport retries a job that timed out, so a new copy would double it.
                if (hasTimedOut(job)) {
                    throw new Error(TOO_LATE);
                }
                job.hasReturnedDelay = true;
            }
            return delay;
        } catch (error) {
            // An outer wrapper may have let the job finish without waiting for us.
            if (!job || (job.isReleased && !hasTimedOut(job))) {
                logger.report(
                    'error',
                    'handlerFailed',
                    `${NOT_RETRIED}: ${errorDetails(error)}`,
                    '',
                    1,
                );
                throw error;
            }
            job.isExpired = isExpired(job.body, args[0]);
            job.fail(error);
            // Rethrowing would make @imqueue/job reschedule a delayed job as well.
            return undefined;
        }
    };
}

/** Goes by the clock, since a handler that blocks finishes before the transport can tell us. */
function hasTimedOut(/** @type {RunningMessage} */ job) {
    return now() >= job.timesOutAt;
}

/** Whether `body` is how @imqueue/job wraps `data`, and its `ttl` has run out. */
function isExpired(/** @type {any} */ body, /** @type {unknown} */ data) {
    return body?.job === data && typeof body?.expire === 'number' && body.expire <= Date.now();
}

module.exports = { setStartingJob, withRetries };
