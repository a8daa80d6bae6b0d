'use strict';

// Connects our transport to `@imqueue/core`.
//
// Core creates an inner queue for each server that a manager adds. We add a single *placeholder*
// server to represent the whole fleet, then replace its queue's public methods with `Queue`'s, so
// core never opens a connection. Nothing else in core is changed.
//
// If that isn't possible, we throw. Leaving delivery to core would silently drop our guarantees.

const { randomUUID } = require('node:crypto');

const { Queue } = require('./index.js');
const { isPromise } = require('../util/time.js');
const tls = require('../transport/tls.js');
const { callUser } = require('../util/user-code.js');
const { withErrorCode } = require('../util/codes.js');

/** The methods that we replace on core's inner queue. */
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

const SINGLE_MANAGER_ADVICE = 'Give the queue one manager, or upgrade to @imqueue/core 3';
const SPY_ADVICE =
    "A spy or wrapper on core's addServer(), removeServer() or findServer() can cause this, so " +
    'remove it first.';
const VERSION_ADVICE =
    'Pin core to a version that worked, or update imqueue-udp-cluster. You can also set ' +
    '"discoveryOnly" to let core deliver the messages, but not if you rely on "atLeastOnce", ' +
    "@imqueue/job or the manager's credentials. Core before 3.5 also ignores TLS, and would send " +
    'your password in clear text';

/** The inner queues whose methods we've replaced. */
const takenOver = new WeakSet();

/**
 * Routes a cluster's messages through our transport, if it belongs to a core queue.
 *
 * @param {import('../discovery/cluster-sync.js').Cluster} cluster - must belong to a queue that
 *     hasn't started yet
 * @param {import('../transport/pool.js').TransportPool} pool
 * @param {(queue: import('../native/types.js').CoreQueue) => void} onQueue - called before we log
 *     anything about the queue
 * @returns {import('../native/types.js').CoreQueue | undefined} the queue that we took over
 * @throws {TypeError} if this version of core isn't supported, or if the credentials or TLS options
 *     can't be honored
 */
function takeOver(cluster, pool, onQueue) {
    if (!isCoreCluster(cluster)) {
        return undefined;
    }
    const id = randomUUID();
    const placeholder = /** @type {any} */ ({ host: `fleet-${id}.invalid`, id, port: 0 });
    const { imq } = /** @type {any} */ (cluster.add(placeholder)) ?? {};

    checkCore(imq);
    onQueue(imq);
    // Report invalid TLS variables now, rather than on the first connection.
    pool.tlsOf(imq.options);
    checkQueueOptions(imq, pool.logger);
    const queue = new Queue(imq, pool);

    // Core only has `flush()` from 3.13 on, so `checkCore` doesn't require it.
    for (const method of /** @type {const} */ ([...METHODS, 'flush'])) {
        imq[method] = queue[method].bind(queue);
    }
    Object.defineProperty(imq, 'available', { configurable: true, get: () => queue.available });
    takenOver.add(imq);
    return imq;
}

/**
 * Whether any of this queue's messages would miss our transport, usually because core delivers
 * them. This reads core's private fields, and returns false for an object that lacks them, such as
 * a user's wrapper.
 */
function bypassesTransport(/** @type {{ imqs?: unknown, redisKey?: unknown }} */ queue) {
    // A `ClusteredRedisQueue` has one `RedisQueue` for each server. From core 3.5.2 on, it has
    // none after `destroy()`.
    if (Array.isArray(queue.imqs)) {
        return queue.imqs.length === 0 || !queue.imqs.every(imq => takenOver.has(imq));
    }
    return queue.redisKey !== undefined && !takenOver.has(queue);
}

/**
 * Rejects or warns about options that work in other Redis clients but not here.
 *
 * @param {import('../native/types.js').CoreQueue} imq
 * @param {import('../util/logger.js').ThrottledLogger} logger
 */
function checkQueueOptions({ name, options }, logger) {
    tls.checkOptions(options.tls);
    for (const option of /** @type {const} */ (['password', 'username'])) {
        if (typeof options[option] === 'function' || isPromise(options[option])) {
            throw new TypeError(
                `the "${option}" option of queue ${name} must be a string. For credentials ` +
                    'that change, use the "credentials" option of RustUDPClusterManager',
            );
        }
    }
    if (Number(options.db ?? 0) !== 0) {
        logger.once(
            'warn',
            'dbIgnored',
            `the "db" option of queue ${name} is ignored, as in core: all queues are in ` +
                'database 0. To keep applications apart, use "prefix"',
        );
    }
}

/**
 * Whether a cluster comes from core. Core doesn't identify itself, but its `add`, `find` and
 * `remove` are bound methods that were defined under other names. Fake clusters in tests use plain
 * functions, mocks, or bound methods whose names match.
 */
function isCoreCluster(/** @type {Record<string, any>} */ cluster) {
    const isBound = (/** @type {string} */ key) => {
        const name = Object.hasOwn(cluster, key) ? String(cluster[key]?.name) : '';

        return (
            name.startsWith('bound ') &&
            ![key, '', 'mockConstructor'].includes(name.slice('bound '.length))
        );
    };

    return ['add', 'find', 'remove'].every(isBound);
}

/** Throws unless we can take over core's inner queue. */
function checkCore(/** @type {any} */ imq) {
    if (!imq?.options) {
        throw unsupportedCore(imq?.name, 'its cluster does not expose the queue');
    }
    const missing = [...METHODS, 'on', 'rawListeners'].find(
        name => typeof imq[name] !== 'function',
    );

    if (missing) {
        throw unsupportedCore(imq.name, `its queues have no ${missing}() method`);
    }
    // Without `available`, core would also send through managers that have no brokers.
    if (imq.options.clusterManagers?.length > 1 && !('available' in imq)) {
        throw unsupportedCore(imq.name, 'it cannot use several managers', SINGLE_MANAGER_ADVICE);
    }
}

/**
 * Handles a queue from a core that we only recognized after giving it a real broker. `init()` has
 * returned by then, so all we can do is throw an uncaught exception. The process may survive that,
 * so we also keep the queue from taking messages. Removing its broker isn't safe, because core 2.x
 * would delete them.
 */
function refuse(/** @type {any} */ imq) {
    const error = unsupportedCore(
        imq.name,
        'the cluster that it passed is not recognized',
        `${SPY_ADVICE} ${VERSION_ADVICE}`,
    );

    callUser(() => {
        throw error;
    });
    imq.start = imq.send = () => Promise.reject(error);
    Promise.resolve(imq.stop?.()).catch(() => {});
}

/** @type {(queue: string | undefined, reason: string, advice?: string) => TypeError} */
function unsupportedCore(queue, reason, advice = VERSION_ADVICE) {
    const error = new TypeError(
        `RustUDPClusterManager cannot deliver messages for ${queue ? `queue ${queue}` : 'a queue'} ` +
            `with this version of @imqueue/core: ${reason}. ${advice}`,
    );

    return withErrorCode(error, 'ERR_UNSUPPORTED_CORE');
}

module.exports = { bypassesTransport, refuse, takeOver };
