// @ts-check
'use strict';

// Turns queue options and core's environment variables into transport settings.

const validate = require('../util/validate.js');
const { toMs } = require('../util/time.js');

/** @import { QueueOptions } from '../native/types.js' */

/**
 * The default of `safeDeliveryTtl`, as in the newest core. A service without this package requeues
 * a lease that has not been renewed for this time, so both have to agree.
 */
const DEFAULT_LEASE_TTL_MS = 300_000;

/** The default of `publishSettleTime`, as in the newest core. */
const DEFAULT_PUBLISH_SETTLE_MS = 7000;

/** The default of IMQ_SHUTDOWN_TIMEOUT, as in core: how long a signal waits for running handlers. */
const DEFAULT_SHUTDOWN_TIMEOUT_MS = 1000;

/** The default of `watcherCheckDelay`, as in the newest core. */
const DEFAULT_SWEEP_INTERVAL_MS = 5000;

/** Each sweep sends commands to the brokers, so a tiny `watcherCheckDelay` must not flood them. */
const MIN_SWEEP_INTERVAL_MS = 100;

/**
 * The default of the manager's option `handlerTimeout`, as in RabbitMQ. It is long, because a handler
 * that exceeds it can run a second time.
 */
const DEFAULT_HANDLER_TIMEOUT_MS = 30 * 60_000;

/**
 * How the transport reads a queue.
 *
 * @param {QueueOptions} options
 * @param {{ concurrency?: number, handlerTimeout?: number, isAtLeastOnce: boolean,
 *     skipLateCalls: boolean }} managerOptions
 * @returns {Omit<import('../../binding.js').ReadOptions, 'sender'>}
 */
function readerSettings(options, { concurrency, handlerTimeout, isAtLeastOnce, skipLateCalls }) {
    const leaseTtl = toMs(options.safeDeliveryTtl, DEFAULT_LEASE_TTL_MS);
    const sweepInterval = toMs(options.watcherCheckDelay, 0) || DEFAULT_SWEEP_INTERVAL_MS;

    return {
        cleanupFilter: options.cleanup ? String(options.cleanupFilter || '*') : undefined,
        concurrency,
        handlerTimeout: handlerTimeout ?? Math.max(DEFAULT_HANDLER_TIMEOUT_MS, leaseTtl),
        leaseTtl: isAtLeastOnce || options.safeDelivery ? leaseTtl : undefined,
        prefix: String(options.prefix),
        // `safeDelivery` alone isn't consent to run a slow job twice, and @imqueue/job always sets it.
        retriesAfterTimeout: isAtLeastOnce || handlerTimeout !== undefined,
        sweepInterval: Math.max(sweepInterval, MIN_SWEEP_INTERVAL_MS),
        watchesLength: skipLateCalls,
    };
}

/** The option `publishSettleTime`, or else the variable IMQ_PUBLISH_SETTLE_TIME. */
function publishSettleMs(/** @type {QueueOptions} */ { publishSettleTime }) {
    return toMs(
        publishSettleTime ?? (process.env.IMQ_PUBLISH_SETTLE_TIME || undefined),
        DEFAULT_PUBLISH_SETTLE_MS,
    );
}

/** How long a queue waits for its running handlers at a signal. */
function shutdownTimeoutMs() {
    return toMs(process.env.IMQ_SHUTDOWN_TIMEOUT || undefined, DEFAULT_SHUTDOWN_TIMEOUT_MS);
}

/**
 * Converts the argument `delay` of `send()` to ms. A negative delay is allowed, and means no delay.
 *
 * @param {unknown} delay
 * @throws {RangeError} if the delay is no number, or too large to be added to a date
 */
function readDelay(delay) {
    const ms = Number(delay || 0);

    if (!(ms <= Number.MAX_SAFE_INTEGER / 2)) {
        throw new RangeError(
            validate.mismatch('the delay', 'a finite number of milliseconds', delay),
        );
    }
    return ms;
}

module.exports = { publishSettleMs, readDelay, readerSettings, shutdownTimeoutMs };
