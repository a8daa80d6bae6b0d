// @ts-check
'use strict';

const { randomUUID } = require('node:crypto');
const { EventEmitter } = require('node:events');
// Not the global ones: fake timers in a service's tests would stop them.
const { clearInterval, setInterval } = require('node:timers');

const validate = require('./util/validate.js');
const { ClusterSync } = require('./discovery/cluster-sync.js');
const { debug } = require('./util/debug.js');
const { Discovery } = require('./discovery/index.js');
const { Failures } = require('./transport/failures.js');
const { ThrottledLogger, errorText } = require('./util/logger.js');
const { callUser } = require('./util/user-code.js');
const { oldCoreAdvice } = require('./util/old-core.js');
const { findMisplacedOptions, readManagerOptions } = require('./options.js');
const { takeOver } = require('./queue/placeholder.js');
const { after, sleep } = require('./util/time.js');
const { fallbackError } = require('./transport/tls.js');
const { TransportPool } = require('./transport/pool.js');
const { withErrorCode } = require('./util/codes.js');

/** @typedef {import('./discovery/cluster-sync.js').Cluster} Cluster */

/**
 * How often the manager checks that each synced cluster still has all brokers. index.d.ts promises
 * a repair within five seconds.
 */
const RECONCILE_INTERVAL_MS = 4000;

/**
 * How often `ready()` asks the transports. No event reports readiness, and a start should not lag.
 */
const READY_POLL_MS = 25;

/**
 * After this time without a queue, the manager warns. A service usually creates its queue right
 * after the manager, so a manager that is still unused was probably not passed on.
 */
const UNUSED_AFTER_MS = 5000;
const UNUSED_ADVICE =
    'Pass it as `clusterManagers: [manager]`. If you did, run `npm ls @imqueue/core`:' +
    ' core 1.x ignores this option, so override it with 2.0.26 or newer.' +
    ' @imqueue/job has no such option: use `node --import imqueue-udp-cluster/register` instead';

const UNSIGNED_ADVICE =
    'Anyone who can reach the UDP port can pose as a broker, get your Redis password and run code' +
    " in rpc clients. Set IMQ_FLEET_KEY_FILE, or accept the risk with `signatures: 'off'`";

const DISCOVERY_ONLY_REASON = 'a queue gets discovery only, so core delivers its messages';

/**
 * The cluster manager, which is exported as `RustUDPClusterManager`. index.d.ts documents its
 * public members.
 *
 * Each queue of core calls `init()` with a *cluster*: an object with `add`, `remove` and `find`.
 * The manager finds brokers (discovery/), and serves each cluster in one of two ways:
 *
 * - Usually, our transport carries the messages (queue/, transport/).
 * - With *discovery only*, the cluster just gets the brokers (discovery/cluster-sync.js).
 */
class ClusterManager extends EventEmitter {
    #closed = Promise.resolve();
    #bridge;
    #cancelUnusedWarning = () => {};
    #failures = new Failures();
    /** What `stats()` returns after `destroy()`. @type {object | undefined} */
    #finalStats;
    #logger;
    /** @type {TransportPool | undefined} */
    #pool;
    /** @type {NodeJS.Timeout | undefined} */
    #reconcileTimer;
    #isReferenced = true;
    #readEnv;
    #settings;
    /** @type {Discovery | undefined} */
    #discovery;
    /**
     * All attached clusters. The value is `undefined` if our transport carries the messages.
     *
     * @type {Map<Cluster, ClusterSync | undefined>}
     */
    #syncs = new Map();
    /**
     * The clusters that get discovery only although that option is off, each with the reason.
     *
     * @type {Map<Cluster, { queue: string, reason: string }>}
     */
    #fallbacks = new Map();

    /**
     * @param {import('./native/bridge.js').NativeBridge} bridge
     * @param {import('../index.js').RustUDPClusterManagerOptions} [options]
     */
    constructor(bridge, options) {
        super();
        const { logger, readEnv, settings, warnings } = readManagerOptions(options);

        this.#bridge = bridge;
        this.#logger = new ThrottledLogger(logger, 'RustUDPClusterManager');
        this.#readEnv = readEnv;
        this.#settings = settings;
        warnings.forEach(warning => this.#logger.write('warn', 'option', warning));
        this.#listen();
        if (!settings.passive) {
            this.#warnIfUnused();
        }
    }

    get clusters() {
        return [...this.#syncs.keys()];
    }

    get isReady() {
        return this.#notReadyReason() === undefined;
    }

    get listening() {
        return this.#discovery?.heartbeats?.address !== undefined;
    }

    get servers() {
        return this.#discovery?.servers() ?? [];
    }

    stats() {
        return this.#discovery ? this.#currentStats() : structuredClone(this.#finalStats);
    }

    init(/** @type {Cluster} */ cluster) {
        validate.methods(cluster, 'cluster', ['add', 'remove']);
        Object.assign(cluster, { id: randomUUID() });
        this.#cancelUnusedWarning();
        if (!this.#syncs.has(cluster)) {
            this.#attach(cluster, this.#discovery ?? this.#listen());
        }
        return cluster;
    }

    async remove(/** @type {Cluster | string} */ cluster, destroy = true) {
        const id = typeof cluster === 'string' ? cluster : cluster?.id;
        const attached = this.clusters.find(known => known === cluster || known.id === id);

        if (attached) {
            this.#syncs.get(attached)?.detach();
            this.#fallbacks.delete(attached);
            this.#syncs.delete(attached);
        }
        if (this.#syncs.size === 0) {
            clearInterval(this.#reconcileTimer);
            if (destroy) {
                await this.destroy();
            }
        }
    }

    async forEachCluster(/** @type {(cluster: Cluster) => unknown} */ callback) {
        const results = await Promise.allSettled(
            this.clusters.map(async cluster => callback(cluster)),
        );

        for (const result of results) {
            if (result.status === 'rejected') {
                const message = `forEachCluster() failed: ${errorText(result.reason)}`;
                this.#logger.report('error', 'clusterFailed', message, 'forEachCluster');
            }
        }
    }

    async anyCluster(/** @type {(cluster: Cluster) => unknown} */ callback) {
        await Promise.all(this.clusters.map(cluster => callback(cluster)));
    }

    async flush() {
        if (this.#isDiscoveryOnly) {
            throw new Error(`flush() is not possible: ${DISCOVERY_ONLY_REASON}`);
        }
        await this.#failures.reportAfter(async () => this.#pool?.flush());
    }

    async ready(/** @type {{ signal?: AbortSignal }} */ { signal } = {}) {
        if (signal !== undefined) {
            validate.methods(signal, 'option "signal"', ['throwIfAborted']);
        }
        let reason = this.#notReadyReason();

        while (reason) {
            if (signal?.aborted) {
                const error = new Error(`not ready: ${reason}`, { cause: signal.reason });

                throw withErrorCode(Object.assign(error, { name: 'AbortError' }), 'ABORT_ERR');
            }
            if (this.#isDiscoveryOnly || !this.#discovery) {
                throw new Error(`it will not become ready: ${reason}`);
            }
            await sleep(READY_POLL_MS, { ref: true });
            reason = this.#notReadyReason();
        }
    }

    destroy() {
        const discovery = this.#discovery;

        if (discovery) {
            debug('manager: destroyed');
            this.#finalStats = this.#currentStats();
            this.#discovery = undefined;
            discovery.close();
            this.#cancelUnusedWarning();
            clearInterval(this.#reconcileTimer);
            this.#forEachSync(sync => sync.detach());
            this.#syncs.clear();
            this.#fallbacks.clear();
            this.#logger.flush();
            this.#closed = Promise.resolve().then(() => this.#notify('close'));
        }
        return this.#closed;
    }

    ref() {
        this.#isReferenced = true;
        this.#bridge.ref(this.#discovery?.heartbeats);
        return this;
    }

    unref() {
        this.#isReferenced = false;
        this.#bridge.unref(this.#discovery?.heartbeats);
        return this;
    }

    async [Symbol.asyncDispose]() {
        await this.destroy();
    }

    get #isDiscoveryOnly() {
        return this.#settings.discoveryOnly || this.#fallbacks.size > 0;
    }

    /** Why the manager is not ready, in words. `undefined` if it is ready. */
    #notReadyReason() {
        if (!this.#discovery) {
            return 'the manager is destroyed';
        }
        return this.#isDiscoveryOnly ? DISCOVERY_ONLY_REASON : this.#pool?.notReadyReason();
    }

    async #warnIfUnused() {
        const warn = (/** @type {string} */ advice) =>
            this.#logger.once('warn', 'unused', `no queue uses this manager. ${advice}`);

        this.#cancelUnusedWarning = after(UNUSED_AFTER_MS, () => warn(UNUSED_ADVICE));
        // With core 1.x, a service may crash before that timer fires. So check for that core right
        // away.
        await Promise.resolve();
        const advice = this.#discovery && this.#syncs.size === 0 && oldCoreAdvice();

        if (advice) {
            warn(advice);
        }
    }

    #warnIfUnsigned(/** @type {string} */ endpoint) {
        const { isUnsignedByDefault, passive } = this.#settings;

        if (isUnsignedByDefault && !passive && this.#discovery?.isRemoteAndUnlisted(endpoint)) {
            this.#logger.onceInProcess(
                'warn',
                'signaturesOff',
                `using ${endpoint} without verifying its heartbeats. ${UNSIGNED_ADVICE}`,
            );
        }
    }

    #checkMisplacedOptions(
        /** @type {{ name: string, options: Record<string, any> }} */ { name, options },
    ) {
        for (const option of findMisplacedOptions(options)) {
            const advice = 'it belongs in the options of RustUDPClusterManager or clusterOptions()';
            const asksForSignatures =
                option === 'keyFile' || (option === 'signatures' && options[option] !== 'off');

            if (asksForSignatures && this.#settings.listens && this.#settings.isUnsignedByDefault) {
                throw new TypeError(`option "${option}" of ${name} would be ignored; ${advice}`);
            }
            this.#logger.once(
                'warn',
                'option',
                `option "${option}" of ${name} is ignored; ${advice}`,
                option,
            );
        }
    }

    #currentStats() {
        const fallbacks = [...this.#fallbacks.values()].map(({ queue, reason }) => [queue, reason]);

        return {
            discovery: { ...this.#discovery?.stats(), wakeups: this.#bridge.wakeups },
            ...this.#pool?.stats(),
            discoveryOnly: Object.fromEntries(fallbacks),
        };
    }

    /** @type {import('./native/transport.js').Owner['onCircuit']} */
    #onCircuit = (endpoint, isOpen, cause) => {
        const event = isOpen ? 'circuitOpen' : 'circuitClose';
        const change = isOpen
            ? `circuit opened, other brokers are preferred (${cause.message})`
            : `circuit closed, the broker has recovered (the problem was: ${cause.message})`;

        if (this.#discovery) {
            this.#logger.report(
                isOpen ? 'warn' : 'info',
                event,
                `${endpoint}: ${change}`,
                endpoint,
            );
            this.#notify(event, validate.readEndpoint(endpoint), { ...cause });
        }
    };

    /**
     * Starts the discovery, and creates the pool of transports. `init()` calls this again after
     * `destroy()`.
     */
    #listen() {
        const {
            brokers,
            concurrency,
            credentials,
            handlerTimeout,
            maxBrokers,
            maxMessageBytes,
            maxOutboxBytes,
            atLeastOnce,
            routing,
            skipLateCalls,
        } = this.#settings;
        /** @param {(target: ClusterSync | TransportPool) => void} notify */
        const notifyAll = notify => {
            notify(pool);
            this.#forEachSync(notify);
        };

        this.#discovery = new Discovery(this.#bridge, this.#settings, this.#logger, {
            joined: endpoint => {
                this.#warnIfUnsigned(endpoint);
                notifyAll(target => target.joined(endpoint));
            },
            left: (endpoint, reason) => notifyAll(target => target.left(endpoint, reason)),
            restarted: endpoint => pool.joined(endpoint),
            keyRemoved: () => notifyAll(target => target.dropBrokersWithoutHeartbeats()),
            notify: (event, ...args) => this.#notify(event, ...args),
        });
        const pool = new TransportPool(this.#discovery, {
            bridge: this.#bridge,
            concurrency,
            credentials,
            handlerTimeout,
            hasTlsUrls: Boolean(brokers?.some(({ usesTls }) => usesTls)),
            logger: this.#logger,
            maxBrokers,
            maxMessageBytes,
            onCircuit: this.#onCircuit,
            onFailed: this.#failures.add,
            outboxBytes: atLeastOnce ? maxOutboxBytes : undefined,
            readEnv: this.#readEnv,
            routing,
            skipLateCalls,
        });

        debug(
            'manager: started, with %d entries in its list, and %s',
            brokers?.length ?? 0,
            this.#settings.listens ? `UDP port ${this.#settings.port}` : 'no UDP port',
        );
        this.#pool = pool;
        if (this.#isReferenced) {
            this.ref();
        }
        return this.#discovery;
    }

    /**
     * Lets the transport carry the messages of a new cluster, or else starts a sync for that cluster.
     *
     * @param {Cluster} cluster
     * @param {Discovery} discovery
     */
    #attach(cluster, discovery) {
        const pool = this.#settings.discoveryOnly ? undefined : this.#pool;
        const { ownAccess } = this.#settings;
        const { imq, fallback } = pool ? takeOver(cluster, pool, ownAccess) : {};

        if (imq) {
            this.#checkMisplacedOptions(imq);
        }
        if (this.#syncs.size === 0) {
            this.#reconcileTimer = setInterval(
                () => this.#forEachSync(sync => sync.reconcile()),
                RECONCILE_INTERVAL_MS,
            ).unref();
        }
        debug(
            'cluster %s: %s',
            cluster.id,
            imq ? 'the transport delivers its messages' : 'gets discovery only',
        );
        if (imq) {
            this.#syncs.set(cluster, undefined);
            return;
        }
        // The callback runs if the cluster turns out to be core's, although `takeOver` did not see
        // that.
        const sync = new ClusterSync(cluster, discovery, this.#logger, (queue, hasTls) => {
            const reason = 'this version of @imqueue/core is not recognized';

            if (pool && (hasTls || ownAccess)) {
                // `init()` has already returned, so the error becomes an uncaught exception. Core
                // has not connected yet, so no password has been sent.
                sync.detach();
                callUser(() => {
                    throw fallbackError(queue, reason, ownAccess);
                });
            } else if (pool && !this.#fallbacks.has(cluster)) {
                this.#fallBack(cluster, { queue, reason });
            }
        });

        if (fallback) {
            this.#fallBack(cluster, fallback);
        }
        this.#syncs.set(cluster, sync);
        // Core calls `init()` from the constructor of its queue, which cannot take brokers before
        // it ends.
        Promise.resolve().then(() => {
            discovery.all().forEach(({ endpoint }) => sync.joined(endpoint));
        });
    }

    /**
     * Records that a queue gets discovery only, and warns once for each reason.
     *
     * @type {(cluster: Cluster, fallback: { queue: string, reason: string }) => void}
     */
    #fallBack(cluster, fallback) {
        const { queue, reason } = fallback;

        debug('queue %s: falls back to discovery only: %s', queue, reason);
        this.#fallbacks.set(cluster, fallback);
        this.#logger.once(
            'warn',
            'discoveryOnly',
            `the queue ${queue} gets discovery only, without failover, batching or atLeastOnce: ${reason}`,
            reason,
        );
    }

    /** Loops over a copy, since `action` may remove a cluster. A detached sync does nothing. */
    #forEachSync(/** @type {(sync: ClusterSync) => void} */ action) {
        [...this.#syncs.values()].forEach(sync => sync && action(sync));
    }

    /**
     * Emits an event. If a listener throws, this becomes an uncaught exception, but only after all
     * clusters are up to date.
     *
     * @param {string} event
     * @param {unknown[]} args
     */
    #notify(event, ...args) {
        callUser(() => this.emit(event, ...args));
    }
}

exports.ClusterManager = ClusterManager;
