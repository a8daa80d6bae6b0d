// @ts-check
'use strict';

const { randomUUID } = require('node:crypto');
const { EventEmitter } = require('node:events');
// Not the global ones: fake timers in a service's tests would stop them.
const { clearInterval, setInterval } = require('node:timers');

const validate = require('./validate.js');
const { ClusterSync } = require('./cluster-sync.js');
const { Discovery } = require('./discovery.js');
const { Failures } = require('./failures.js');
const { ThrottledLogger, callUser, errorText } = require('./logger.js');
const { oldCoreAdvice } = require('./old-core.js');
const { readManagerOptions } = require('./options.js');
const { takeOver } = require('./placeholder.js');
const { after, sleep } = require('./time.js');
const { fallbackError } = require('./tls.js');
const { TransportPool } = require('./transport-pool.js');

/** @typedef {import('./cluster-sync.js').Cluster} Cluster */

/** How often to look whether clusters still have their brokers. */
const RECONCILE_INTERVAL_MS = 4000;

const READY_POLL_MS = 25;

/** A service usually makes its queue right after the manager. */
const UNUSED_AFTER_MS = 5000;
const UNUSED =
    'Pass it as `clusterManagers: [manager]`. If you did, run `npm ls @imqueue/core`:' +
    ' core 1.x ignores this option, so override it with 2.0.26 or newer.' +
    ' @imqueue/job has no such option: use `node --import imqueue-udp-cluster/register` instead';

const BLIND = 'core carries the messages of a queue, since that gets discovery only';

/** The cluster manager. Its public side is documented in index.d.ts. */
class ClusterManager extends EventEmitter {
    #closed = Promise.resolve();
    #bridge;
    #cancelUnusedWarning = () => {};
    #failures = new Failures();
    /** @type {object | undefined} */
    #finalStats;
    #logger;
    /** @type {TransportPool | undefined} */
    #pool;
    /** @type {NodeJS.Timeout | undefined} */
    #reconcileTimer;
    #referenced = true;
    #settings;
    /** @type {Discovery | undefined} */
    #discovery;
    /** A cluster whose messages a transport carries needs no sync. @type {Map<Cluster, ClusterSync | undefined>} */
    #syncs = new Map();
    /** Why core carries the messages of a cluster itself. @type {Map<Cluster, { queue: string, reason: string }>} */
    #fallbacks = new Map();

    /**
     * @param {import('./native/bridge.js').NativeBridge} bridge
     * @param {Partial<import('../index.js').RustUDPClusterManagerOptions>} [options]
     */
    constructor(bridge, options) {
        super();
        const { logger, settings, warnings } = readManagerOptions(options);

        this.#bridge = bridge;
        this.#logger = new ThrottledLogger(logger, 'RustUDPClusterManager');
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
        return this.#obstacle() === undefined;
    }

    get listening() {
        return this.#discovery?.heartbeats?.address !== undefined;
    }

    get servers() {
        return this.#discovery?.servers() ?? [];
    }

    stats() {
        const stats = this.#discovery ? this.#currentStats() : structuredClone(this.#finalStats);
        return { ...stats, wakeups: this.#bridge.wakeups };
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
        const attached = this.clusters.find(one => one === cluster || one.id === id);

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

    async forEachCluster(/** @type {(cluster: Cluster) => unknown} */ fn) {
        const results = await Promise.allSettled(this.clusters.map(async cluster => fn(cluster)));

        for (const result of results) {
            if (result.status === 'rejected') {
                const message = `forEachCluster() failed: ${errorText(result.reason)}`;
                this.#logger.report('error', 'forEachClusterFailed', message);
            }
        }
    }

    async anyCluster(/** @type {(cluster: Cluster) => unknown} */ fn) {
        await Promise.all(this.clusters.map(cluster => fn(cluster)));
    }

    async flush() {
        if (this.#isBlind) {
            throw new Error(`flush() is not possible: ${BLIND}`);
        }
        await this.#failures.reportAfter(async () => this.#pool?.flush());
    }

    async ready(/** @type {{ signal?: AbortSignal }} */ { signal } = {}) {
        if (signal !== undefined) {
            validate.methods(signal, 'option "signal"', ['throwIfAborted']);
        }
        for (
            let obstacle;
            (obstacle = this.#obstacle());
            await sleep(READY_POLL_MS, { ref: true })
        ) {
            if (signal?.aborted) {
                const error = new Error(`not ready: ${obstacle}`, { cause: signal.reason });

                throw Object.assign(error, { code: 'ABORT_ERR', name: 'AbortError' });
            }
            if (this.#isBlind || !this.#discovery) {
                throw new Error(`it will not become ready: ${obstacle}`);
            }
        }
    }

    destroy() {
        const discovery = this.#discovery;

        if (discovery) {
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
        this.#referenced = true;
        this.#bridge.ref(this.#discovery?.heartbeats);
        return this;
    }

    unref() {
        this.#referenced = false;
        this.#bridge.unref(this.#discovery?.heartbeats);
        return this;
    }

    async [Symbol.asyncDispose]() {
        await this.destroy();
    }

    get #isBlind() {
        return this.#settings.discoveryOnly || this.#fallbacks.size > 0;
    }

    /** Why it is not ready. */
    #obstacle() {
        if (!this.#discovery) {
            return 'the manager is destroyed';
        }
        return this.#isBlind ? BLIND : this.#pool?.obstacle();
    }

    async #warnIfUnused() {
        const warn = (/** @type {string} */ advice) =>
            this.#logger.once('warn', 'unused', `no queue uses this manager. ${advice}`);

        this.#cancelUnusedWarning = after(UNUSED_AFTER_MS, () => warn(UNUSED));
        // With core 1.x, a service may crash before that time.
        await Promise.resolve();
        const advice = this.#discovery && this.#syncs.size === 0 && oldCoreAdvice();

        if (advice) {
            warn(advice);
        }
    }

    #currentStats() {
        const fallbacks = [...this.#fallbacks.values()].map(({ queue, reason }) => [queue, reason]);

        return {
            ...this.#discovery?.stats(),
            ...this.#pool?.stats(),
            discoveryOnly: Object.fromEntries(fallbacks),
        };
    }

    /** @type {import('./native/transport.js').Owner['onCircuit']} */
    #onCircuit = (endpoint, isOpen, cause) => {
        const event = isOpen ? 'circuitOpen' : 'circuitClose';
        const change = isOpen
            ? 'circuit opened, other brokers are preferred'
            : 'circuit closed, it has recovered';

        if (this.#discovery) {
            this.#logger.report(
                isOpen ? 'warn' : 'info',
                event,
                `${endpoint}: ${change} (${cause.message})`,
                endpoint,
            );
            this.#notify(event, validate.readEndpoint(endpoint), { ...cause });
        }
    };

    #listen() {
        const {
            brokers,
            concurrency,
            credentials,
            handlerTimeout,
            maxMessageBytes,
            maxOutboxBytes,
            redeliver,
            routing,
        } = this.#settings;
        /** @param {(user: ClusterSync | TransportPool) => void} call */
        const tell = call => {
            call(pool);
            this.#forEachSync(call);
        };

        this.#discovery = new Discovery(this.#bridge, this.#settings, this.#logger, {
            joined: endpoint => tell(user => user.joined(endpoint)),
            left: (endpoint, reason) => tell(user => user.left(endpoint, reason)),
            restarted: endpoint => pool.joined(endpoint),
            keyRemoved: () => tell(user => user.dropSilent()),
            notify: (event, ...args) => this.#notify(event, ...args),
        });
        const pool = new TransportPool(this.#discovery, {
            bridge: this.#bridge,
            concurrency,
            credentials,
            handlerTimeout,
            hasTlsUrls: Boolean(brokers?.some(({ usesTls }) => usesTls)),
            logger: this.#logger,
            maxMessageBytes,
            onCircuit: this.#onCircuit,
            onFailed: this.#failures.add,
            outboxBytes: redeliver ? maxOutboxBytes : undefined,
            routing,
        });

        this.#pool = pool;
        if (this.#referenced) {
            this.ref();
        }
        return this.#discovery;
    }

    /**
     * @param {Cluster} cluster
     * @param {Discovery} discovery
     */
    #attach(cluster, discovery) {
        const pool = this.#settings.discoveryOnly ? undefined : this.#pool;
        const { ownAccess } = this.#settings;
        const { isCarried, obstacle } = pool ? takeOver(cluster, pool, ownAccess) : {};

        if (this.#syncs.size === 0) {
            this.#reconcileTimer = setInterval(
                () => this.#forEachSync(one => one.reconcile()),
                RECONCILE_INTERVAL_MS,
            ).unref();
        }
        if (isCarried) {
            this.#syncs.set(cluster, undefined);
            return;
        }
        const sync = new ClusterSync(cluster, discovery, this.#logger, (queue, hasTls) => {
            const reason = 'this version of @imqueue/core is not recognised';

            if (pool && (hasTls || ownAccess)) {
                // `init()` has returned, so this becomes an uncaught exception. No connection is open yet.
                sync.detach();
                callUser(() => {
                    throw fallbackError(queue, reason, ownAccess);
                });
            } else if (pool && !this.#fallbacks.has(cluster)) {
                this.#fallBack(cluster, { queue, reason });
            }
        });

        if (obstacle) {
            this.#fallBack(cluster, obstacle);
        }
        this.#syncs.set(cluster, sync);
        // The constructor of the queue that calls `init` has to finish before it can take brokers.
        Promise.resolve().then(() => {
            discovery.all().forEach(({ endpoint }) => sync.joined(endpoint));
        });
    }

    /** @type {(cluster: Cluster, obstacle: { queue: string, reason: string }) => void} */
    #fallBack(cluster, obstacle) {
        const { queue, reason } = obstacle;

        this.#fallbacks.set(cluster, obstacle);
        this.#logger.once(
            'warn',
            'discoveryOnly',
            `the queue ${queue} gets discovery only, without failover and batches: ${reason}`,
            reason,
        );
    }

    /** A cluster that is detached meanwhile ignores the call. */
    #forEachSync(/** @type {(sync: ClusterSync) => void} */ call) {
        [...this.#syncs.values()].forEach(sync => sync && call(sync));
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
