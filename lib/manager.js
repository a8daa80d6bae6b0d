// @ts-check
'use strict';

const { randomUUID } = require('node:crypto');
const { EventEmitter } = require('node:events');
// Not the global ones: fake timers in a service's tests would stop them.
const { clearInterval, setInterval } = require('node:timers');

const validate = require('./validate.js');
const { ClusterSync } = require('./cluster-sync.js');
const { brokerStats } = require('./compat/index.js');
const { oldCoreAdvice } = require('./compat/old-core.js');
const { publishEvent } = require('./diagnostics.js');
const { ThrottledLogger, errorText } = require('./logger.js');
const { Subscription } = require('./native/subscription.js');
const { readManagerOptions } = require('./options.js');
const { Outbox } = require('./routing/redelivery/outbox.js');
const { after } = require('./time.js');

/** @typedef {import('./cluster-sync.js').Cluster} Cluster */

/** How often to look whether clusters still have their brokers. */
const RECONCILE_INTERVAL_MS = 4000;

/** A service usually makes its queue right after the manager. */
const UNUSED_AFTER_MS = 5000;
const UNUSED =
    'Pass it as `clusterManagers: [manager]`. If you did, run `npm ls @imqueue/core`:' +
    ' core 1.x ignores this option, so override it with 2.0.26 or newer.' +
    ' @imqueue/job ignores it, too: give it a fixed `cluster`, or see docs/troubleshooting.md';

/** The cluster manager. Its public side is documented in index.d.ts. */
class ClusterManager extends EventEmitter {
    #closed = Promise.resolve();
    #bridge;
    #cancelUnusedWarning = () => {};
    /** @type {object | undefined} */
    #finalStats;
    #logger;
    #outbox;
    /** @type {NodeJS.Timeout | undefined} */
    #reconcileTimer;
    #referenced = true;
    #settings;
    /** @type {Subscription | undefined} */
    #subscription;
    /** @type {Map<Cluster, ClusterSync>} */
    #syncs = new Map();

    /**
     * @param {import('./native/bridge.js').NativeBridge} bridge
     * @param {Partial<import('../index.js').RustUDPClusterManagerOptions>} [options]
     */
    constructor(bridge, options) {
        super();
        const { logger, settings, warnings } = readManagerOptions(options);

        this.#bridge = bridge;
        this.#logger = new ThrottledLogger(logger, 'RustUDPClusterManager');
        this.#outbox = new Outbox(settings.maxOutboxBytes, count => {
            const message = `the outbox is full (option "maxOutboxBytes"): ${count} messages are not redelivered if their broker crashes`;
            this.#logger.report('warn', 'outboxFull', message);
        });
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

    get listening() {
        return this.#subscription?.address !== undefined;
    }

    get servers() {
        return this.#subscription?.servers() ?? [];
    }

    stats() {
        const stats = this.#subscription ? this.#currentStats() : structuredClone(this.#finalStats);
        return { ...stats, wakeups: this.#bridge.wakeups };
    }

    init(/** @type {Cluster} */ cluster) {
        validate.methods(cluster, 'cluster', ['add', 'remove']);
        Object.assign(cluster, { id: randomUUID() });
        this.#cancelUnusedWarning();
        if (!this.#syncs.has(cluster)) {
            this.#attach(cluster, this.#subscription ?? this.#listen());
        }
        return cluster;
    }

    async remove(/** @type {Cluster | string} */ cluster, destroy = true) {
        const id = typeof cluster === 'string' ? cluster : cluster?.id;
        const attached = this.clusters.find(one => one === cluster || one.id === id);

        if (attached) {
            this.#syncs.get(attached)?.detach({ isDestroyed: true });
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

    destroy() {
        const subscription = this.#subscription;

        if (subscription) {
            this.#finalStats = this.#currentStats();
            this.#subscription = undefined;
            subscription.close();
            this.#cancelUnusedWarning();
            clearInterval(this.#reconcileTimer);
            this.#forEachSync(sync => sync.detach());
            this.#syncs.clear();
            this.#logger.flush();
            this.#closed = Promise.resolve().then(() => this.#notify('close'));
        }
        return this.#closed;
    }

    ref() {
        this.#referenced = true;
        this.#bridge.ref(this.#subscription);
        return this;
    }

    unref() {
        this.#referenced = false;
        this.#bridge.unref(this.#subscription);
        return this;
    }

    async [Symbol.asyncDispose]() {
        await this.destroy();
    }

    async #warnIfUnused() {
        const warn = (/** @type {string} */ advice) =>
            this.#logger.once('warn', 'unused', `no queue uses this manager. ${advice}`);

        this.#cancelUnusedWarning = after(UNUSED_AFTER_MS, () => warn(UNUSED));
        // With core 1.x, a service may crash before that time.
        await Promise.resolve();
        const advice = this.#subscription && this.#syncs.size === 0 && oldCoreAdvice();

        if (advice) {
            warn(advice);
        }
    }

    #currentStats() {
        const endpoints = [...this.#syncs.values()].flatMap(sync => sync.endpoints);
        const brokers = [...new Set(endpoints)].map(endpoint => [endpoint, brokerStats(endpoint)]);
        const { bytes, forgotten, messages, redelivered } = this.#outbox;

        return {
            ...this.#subscription?.stats(),
            brokers: Object.fromEntries(brokers.filter(([, stats]) => stats)),
            outbox: { bytes, forgotten, messages: messages.size, redelivered },
        };
    }

    /** @type {import('./compat/broker.js').CircuitListener} */
    #onCircuitChange = (endpoint, isOpen, cause) => {
        const event = isOpen ? 'circuitOpen' : 'circuitClose';
        const change = isOpen
            ? 'circuit opened, other brokers are preferred'
            : 'circuit closed, it has recovered';

        if (this.#subscription) {
            this.#logger.report(
                isOpen ? 'warn' : 'info',
                event,
                `${endpoint}: ${change} (${errorText(cause.message)})`,
                endpoint,
            );
            this.#notify(event, validate.readEndpoint(endpoint), { ...cause });
        }
    };

    #listen() {
        this.#subscription = new Subscription(this.#bridge, this.#settings, {
            joined: endpoint => this.#forEachSync(sync => sync.joined(endpoint)),
            left: (endpoint, reason) => this.#forEachSync(sync => sync.left(endpoint, reason)),
            restarted: endpoint => this.#forEachSync(sync => sync.restarted(endpoint)),
            keyRemoved: () => this.#forEachSync(sync => sync.dropSilent()),
            notify: (event, ...args) => this.#notify(event, ...args),
            log: (...line) => this.#logger.write(...line),
        });
        if (this.#referenced) {
            this.ref();
        }
        return this.#subscription;
    }

    /**
     * @param {Cluster} cluster
     * @param {Subscription} subscription
     */
    #attach(cluster, subscription) {
        const sync = new ClusterSync(cluster, subscription, {
            discoveryOnly: this.#settings.discoveryOnly,
            logger: this.#logger,
            onCircuitChange: this.#onCircuitChange,
            outbox: this.#settings.redeliver ? this.#outbox : undefined,
        });

        if (this.#syncs.size === 0) {
            this.#reconcileTimer = setInterval(
                () => this.#forEachSync(one => one.reconcile()),
                RECONCILE_INTERVAL_MS,
            ).unref();
        }
        this.#syncs.set(cluster, sync);
        // The constructor of the queue that calls `init` has to finish before it can take brokers.
        Promise.resolve().then(() => {
            [...subscription.known.keys()].forEach(endpoint => sync.joined(endpoint));
        });
    }

    /** A cluster that is detached meanwhile ignores the call. */
    #forEachSync(/** @type {(sync: ClusterSync) => void} */ call) {
        [...this.#syncs.values()].forEach(call);
    }

    /**
     * Emits an event. If a listener throws, this becomes an uncaught exception, but only after all
     * clusters are up to date.
     *
     * @param {string} event
     * @param {unknown[]} args
     */
    #notify(event, ...args) {
        publishEvent(this, event, args);
        try {
            this.emit(event, ...args);
        } catch (error) {
            process.nextTick(() => {
                throw error;
            });
        }
    }
}

exports.ClusterManager = ClusterManager;
