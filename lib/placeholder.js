// @ts-check
'use strict';

// The seam to core. It gets one placeholder server for the whole fleet, and makes a queue for it. We set the
// public methods of that queue, so core opens no connection. Nothing else of core is touched.

const { randomUUID } = require('node:crypto');

const { Queue } = require('./queue.js');
const { isPromise } = require('./time.js');
const tls = require('./tls.js');

const METHODS = /** @type {const} */ ([
    'clear',
    'destroy',
    'publish',
    'queueLength',
    'send',
    'start',
    'stop',
    'subscribe',
    'unsubscribe',
]);

/**
 * Makes a transport carry the messages of a cluster, if it is one of core.
 *
 * @param {import('./cluster-sync.js').Cluster} cluster - core has not started anything yet
 * @param {import('./transport-pool.js').TransportPool} pool
 * @param {string} [ownAccess] - a login or TLS of the manager, which core would ignore
 * @returns {{ isCarried: boolean, obstacle?: { queue: string, reason: string } }} an obstacle only for a cluster of core
 * @throws {TypeError} if the transport cannot honour the login or TLS that the user wants
 */
function takeOver(cluster, pool, ownAccess) {
    if (!isOfCore(cluster)) {
        return { isCarried: false };
    }
    const id = randomUUID();
    const placeholder = /** @type {any} */ ({ host: `fleet-${id}.invalid`, id, port: 0 });
    const { imq } = /** @type {any} */ (cluster.add(placeholder)) ?? {};
    const reason = findObstacle(imq);

    if (reason && (ownAccess || imq?.options?.tls)) {
        throw tls.fallbackError(imq?.name ?? id, reason, ownAccess);
    }
    if (reason) {
        cluster.remove(placeholder);
        return { isCarried: false, obstacle: { queue: String(imq?.name ?? id), reason } };
    }
    checkQueueOptions(imq, pool.logger);
    const queue = new Queue(imq, pool);

    for (const method of METHODS) {
        imq[method] = queue[method].bind(queue);
    }
    Object.defineProperty(imq, 'available', { configurable: true, get: () => queue.available });
    return { isCarried: true };
}

/**
 * Catches options that other Redis clients have, and that would do something else here.
 *
 * @param {import('./native/types.js').CoreQueue} imq
 * @param {import('./logger.js').ThrottledLogger} logger
 */
function checkQueueOptions({ name, options }, logger) {
    tls.checkOptions(options.tls);
    for (const option of /** @type {const} */ (['password', 'username'])) {
        if (typeof options[option] === 'function' || isPromise(options[option])) {
            throw new TypeError(
                `the option "${option}" of the queue ${name} must be a string. For a login that changes, use the option "credentials" of RustUDPClusterManager`,
            );
        }
    }
    if (Number(options.db ?? 0) !== 0) {
        logger.once(
            'warn',
            'dbIgnored',
            `the option "db" of the queue ${name} is ignored, as in core: all queues are in database 0. To keep applications apart, use "prefix"`,
        );
    }
}

/**
 * Core does not say who it is. But it passes three bound methods, and nothing else. A fake in a test has plain
 * functions, or methods that have these names themselves.
 */
function isOfCore(/** @type {Record<string, any>} */ cluster) {
    const isBound = (/** @type {string} */ key) => {
        const name = Object.hasOwn(cluster, key) ? String(cluster[key]?.name) : '';

        return (
            name.startsWith('bound ') &&
            ![key, '', 'mockConstructor'].includes(name.slice('bound '.length))
        );
    };

    return ['add', 'find', 'remove'].every(isBound);
}

/** Why we cannot carry the messages of this queue, if there is a reason. */
function findObstacle(/** @type {any} */ imq) {
    if (!imq?.options) {
        return 'this version of @imqueue/core does not show its queue';
    }
    const missing = [...METHODS, 'on', 'rawListeners'].find(
        name => typeof imq[name] !== 'function',
    );

    if (missing) {
        return `in this version of @imqueue/core, it lacks the method ${missing}()`;
    }
    // Without `available`, core would also send to a manager that has no broker.
    if (imq.options.clusterManagers?.length > 1 && !('available' in imq)) {
        return 'it has several managers, which needs @imqueue/core 3.x';
    }
    return undefined;
}

exports.takeOver = takeOver;
