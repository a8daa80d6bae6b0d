'use strict';

// Turns queue options and core's environment variables into transport settings.

const { types } = require('node:util');

const validate = require('../util/validate.js');
const { concurrencyOf } = require('./concurrency.js');
const { MAX_TIMER_MS, isPromise, toMs } = require('../util/time.js');

/** @import { QueueOptions } from '../native/types.js' */
/** @typedef {(result: unknown) => result is Promise<unknown>} IsAwaited */

/**
 * The default `safeDeliveryTtl`. It has to match the latest core's, since a stock service requeues
 * any lease that goes this long without being renewed.
 */
const DEFAULT_LEASE_TTL_MS = 300_000;

/** The default `publishSettleTime`, as in the latest core. */
const DEFAULT_PUBLISH_SETTLE_MS = 7000;

/** Core's default for IMQ_SHUTDOWN_TIMEOUT. */
const DEFAULT_SHUTDOWN_TIMEOUT_MS = 1000;

/** Core's default for IMQ_WRITE_FLUSH_TIMEOUT. */
const DEFAULT_FLUSH_TIMEOUT_MS = 5000;

/** The transport's default for `routing.requestTimeout`. */
const DEFAULT_REQUEST_TIMEOUT_MS = 2000;

/** Outlasts a round trip, so that `destroy()` doesn't give up on a healthy broker. */
const MIN_DESTROY_TIMEOUT_MS = 300;

/** The default `watcherCheckDelay`, as in the latest core. */
const DEFAULT_SWEEP_INTERVAL_MS = 5000;

/** Every sweep sends commands, so this stops a tiny `watcherCheckDelay` from flooding brokers. */
const MIN_SWEEP_INTERVAL_MS = 100;

/**
 * The default `handlerTimeout`, borrowed from RabbitMQ. It's generous because a handler that
 * exceeds it may run twice.
 */
const DEFAULT_HANDLER_TIMEOUT_MS = 30 * 60_000;

/** A Redis script can pass at most 8,000 keys to a command, and this many take milliseconds. */
const MAX_READ_BATCH_SIZE = 4096;

/**
 * Builds the transport's settings for reading a queue.
 *
 * @param {import('../native/types.js').CoreQueue} imq
 * @param {import('../options.js').Settings} managerSettings
 * @returns {Omit<import('../../binding.js').ReadOptions, 'sender'>}
 */
function readerSettings({ name, options }, managerSettings) {
    const { atLeastOnce, handlerTimeout, retryDelays, skipLateCalls } = managerSettings;
    const leaseTtl = toMs(options.safeDeliveryTtl, DEFAULT_LEASE_TTL_MS);
    const sweepInterval = toMs(options.watcherCheckDelay, 0) || DEFAULT_SWEEP_INTERVAL_MS;
    // In core, it's the watcher that lists clients, and `cleanup` can't work without that.
    const listsClients = options.watcher !== false;

    return {
        checksAliveKeys: options.watcherPresence === 'key',
        cleanupFilter:
            options.cleanup && listsClients ? String(options.cleanupFilter || '*') : undefined,
        concurrency: concurrencyOf(managerSettings, name),
        handlerTimeout: handlerTimeout ?? Math.max(DEFAULT_HANDLER_TIMEOUT_MS, leaseTtl),
        leaseTtl: atLeastOnce || options.safeDelivery ? leaseTtl : undefined,
        listsClients,
        prefix: String(options.prefix),
        readBatchSize: readBatchSize(options),
        // Setting `safeDelivery` doesn't opt in to running slow jobs twice, since @imqueue/job
        // always sets it.
        retriesAfterTimeout: atLeastOnce || handlerTimeout !== undefined,
        // Only an rpc service's queue has `multiProcess` among its options.
        retriesFailedJobs: atLeastOnce && !('multiProcess' in options),
        retryDelays,
        sweepInterval: Math.max(sweepInterval, MIN_SWEEP_INTERVAL_MS),
        watchesLength: skipLateCalls,
    };
}

/** As in core, `safeDelivery` or anything but a whole number above 1 means one message per read. */
function readBatchSize(/** @type {QueueOptions} */ options) {
    const size = options.safeDelivery ? 1 : Number(options.readBatchSize);

    return Number.isSafeInteger(size) && size > 1 ? Math.min(size, MAX_READ_BATCH_SIZE) : 1;
}

/**
 * Returns a test for whether to await what a handler has returned. By default, core ignores that
 * value, and awaiting a query builder runs it again. So only built-in promises count, unless the
 * user has set an option that depends on the result.
 *
 * @type {(managerSettings: import('../options.js').Settings, queue: string,
 *     hasLeases?: boolean) => IsAwaited}
 */
function awaitedResults(managerSettings, queue, hasLeases = managerSettings.atLeastOnce) {
    const hasLimit = concurrencyOf(managerSettings, queue) !== undefined;

    return hasLeases || hasLimit ? isPromise : isBuiltInPromise;
}

/**
 * Accepts a promise from any realm, but not a subclass, whose `then()` or constructor may do work.
 *
 * @type {IsAwaited}
 */
function isBuiltInPromise(result) {
    const prototype = types.isPromise(result) && Object.getPrototypeOf(result);
    const parent = prototype && Object.getPrototypeOf(prototype);

    return (
        Boolean(parent) &&
        Object.getPrototypeOf(parent) === null &&
        !Object.hasOwn(Object(result), 'then')
    );
}

/** How long `start()` waits for a first broker, which is as long as it gives a silent one. */
function startTimeoutMs(/** @type {import('../options.js').Settings} */ { routing }) {
    return routing.requestTimeout ?? DEFAULT_REQUEST_TIMEOUT_MS;
}

/** Reads the `publishSettleTime` option, falling back to IMQ_PUBLISH_SETTLE_TIME. */
function publishSettleMs(/** @type {QueueOptions} */ { publishSettleTime }) {
    return toMs(
        publishSettleTime ?? (process.env.IMQ_PUBLISH_SETTLE_TIME || undefined),
        DEFAULT_PUBLISH_SETTLE_MS,
    );
}

/** How long a queue waits for its running handlers after a signal. */
function shutdownTimeoutMs() {
    return toMs(process.env.IMQ_SHUTDOWN_TIMEOUT || undefined, DEFAULT_SHUTDOWN_TIMEOUT_MS);
}

/**
 * Reads `flush()`'s argument, falling back to IMQ_WRITE_FLUSH_TIMEOUT.
 *
 * @param {unknown} [timeout]
 */
function flushTimeoutMs(timeout) {
    const value = timeout ?? (process.env.IMQ_WRITE_FLUSH_TIMEOUT || undefined);

    return Math.min(toMs(value, DEFAULT_FLUSH_TIMEOUT_MS), MAX_TIMER_MS);
}

/** How long `destroy()` waits for the next confirmation, or `undefined` to leave it to routing. */
function destroyTimeoutMs() {
    return process.env.IMQ_WRITE_FLUSH_TIMEOUT
        ? Math.max(flushTimeoutMs(), MIN_DESTROY_TIMEOUT_MS)
        : undefined;
}

/**
 * Converts `send()`'s `delay` argument to ms. Negative values are allowed, and mean no delay.
 *
 * @param {unknown} delay
 * @throws {RangeError} if the delay isn't a number, or is too large to add to a timestamp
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

/**
 * Returns the Redis key for a queue or channel name, using `imq`'s prefix.
 *
 * @type {(imq: import('../native/types.js').CoreQueue, name: string) => string}
 */
function keyOf(imq, name) {
    return `${imq.options.prefix}:${name}`;
}

module.exports = {
    awaitedResults,
    destroyTimeoutMs,
    flushTimeoutMs,
    keyOf,
    publishSettleMs,
    readDelay,
    readerSettings,
    shutdownTimeoutMs,
    startTimeoutMs,
};
