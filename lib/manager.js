// @ts-check
'use strict';

const { randomUUID } = require('node:crypto');
const { EventEmitter } = require('node:events');
// Not the global ones: fake timers in a service's tests would stop them.
const { clearInterval, setInterval } = require('node:timers');

const validate = require('./validate.js');
const { ClusterSync } = require('./cluster-sync.js');
const { publishEvent } = require('./diagnostics.js');
const { ThrottledLogger, errorText } = require('./logger.js');
const { Subscription } = require('./native/subscription.js');
const { readManagerOptions } = require('./options.js');

/** How often to look whether clusters still have their brokers. */
const REVIEW_PERIOD_MS = 4000;

/** The cluster manager. Its public side is documented in index.d.ts. */
class ClusterManager extends EventEmitter {
    #closed = Promise.resolve();
    #bridge;
    #finalStats;
    #logger;
    #referenced = true;
    #reviews;
    #settings;
    #subscription;
    /** By the object that `init` was called with. */
    #syncs = new Map();

    constructor(bridge, options) {
        super();
        const { logger, settings, warnings } = readManagerOptions(options);

        this.#bridge = bridge;
        this.#logger = new ThrottledLogger(logger, 'RustUDPClusterManager');
        this.#settings = settings;
        warnings.forEach(warning => this.#logger.write('warn', 'option', warning));
        this.#listen();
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
        const stats = this.#subscription?.stats() ?? structuredClone(this.#finalStats);
        return { ...stats, wakeups: this.#bridge.wakeups };
    }

    init(cluster) {
        validate.methods(cluster, 'cluster', ['add', 'remove']);
        Object.assign(cluster, { id: randomUUID() });
        this.#listen();
        if (!this.#syncs.has(cluster)) {
            this.#attach(cluster);
        }
        return cluster;
    }

    async remove(cluster, destroy = true) {
        const id = cluster?.id ?? cluster;
        const attached = this.#syncs.has(cluster)
            ? cluster
            : this.clusters.find(one => one.id === id);

        const detached = this.#syncs.get(attached)?.detach();

        this.#syncs.delete(attached);
        if (this.#syncs.size === 0) {
            clearInterval(this.#reviews);
            if (destroy) {
                await this.destroy();
            }
        }
        await detached;
    }

    async forEachCluster(fn) {
        const results = await Promise.allSettled(this.clusters.map(async cluster => fn(cluster)));

        for (const result of results) {
            if (result.status === 'rejected') {
                const message = `forEachCluster() failed: ${errorText(result.reason)}`;
                this.#logger.report('error', 'forEachClusterFailed', message);
            }
        }
    }

    async anyCluster(fn) {
        await Promise.all(this.clusters.map(cluster => fn(cluster)));
    }

    destroy() {
        const subscription = this.#subscription;

        if (subscription) {
            this.#finalStats = subscription.stats();
            this.#subscription = undefined;
            subscription.close();
            clearInterval(this.#reviews);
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

    #listen() {
        if (this.#subscription) {
            return;
        }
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
    }

    #attach(cluster) {
        const subscription = this.#subscription;
        const fleet = {
            get: endpoint => subscription.known.get(endpoint),
            silence: server => subscription.silence(server),
        };
        const sync = new ClusterSync(cluster, fleet, (...line) => this.#logger.report(...line));

        if (this.#syncs.size === 0) {
            this.#reviews = setInterval(
                () => this.#forEachSync(one => one.review()),
                REVIEW_PERIOD_MS,
            ).unref();
        }
        this.#syncs.set(cluster, sync);
        // The constructor of the queue that calls `init` has to finish before it can take brokers.
        Promise.resolve().then(() => {
            [...subscription.known.keys()].forEach(endpoint => sync.joined(endpoint));
        });
    }

    /** A cluster that is detached meanwhile ignores the call. */
    #forEachSync(call) {
        [...this.#syncs.values()].forEach(call);
    }

    /**
     * Emits an event. If a listener throws, this becomes an uncaught exception, but only after all
     * clusters are up to date.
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
