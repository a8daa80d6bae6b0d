// @ts-check
'use strict';

// This folder is the only one that knows the inside of core and ioredis. docs/compatibility.md
// lists what it changes.

const { errorText } = require('../logger.js');
const { probeTcp } = require('../probe-tcp.js');
const { QueueAdapter, plainQueues } = require('./adapter.js');
const { Broker } = require('./broker.js');
const { destroyConnection } = require('./connection.js');
const { RedisTransport } = require('./transport.js');
const { wrapClass } = require('./wrap.js');

/** @typedef {import('./adapter.js').Queue} Queue */

/**
 * @typedef {object} CompatOptions - what the clusters of a manager share
 * @property {import('../logger.js').ThrottledLogger} logger
 * @property {import('./broker.js').CircuitListener} onCircuitChange
 * @property {import('../routing/redelivery/outbox.js').Outbox} [outbox] - with the option `redeliver`
 */

/**
 * A later fix wraps the methods of an earlier one.
 *
 * @type {{ apply(adapter: QueueAdapter): void, needs: string[], onlyCore2?: boolean, unsupported?(queue: Queue): string[] }[]}
 */
const FIXES = [
    require('./fixes/unhandled-errors.js'),
    require('./fixes/shared-connections.js'),
    require('./fixes/closed-connection.js'),
    require('./fixes/stalled-reader.js'),
    require('./fixes/missing-watcher.js'),
    require('./fixes/failed-election.js'),
    require('./fixes/shutdown.js'),
    require('./fixes/signal-handlers.js'),
    require('./fixes/deleted-messages.js'),
    require('./fixes/early-cleanup.js'),
    require('./fixes/failed-start.js'),
    require('./fixes/subscriptions.js'),
    require('./fixes/duplicates.js'),
    require('./fixes/routing.js'),
    require('./fixes/send.js'),
    require('./fixes/publish.js'),
];

/** Set during the `add` of a cluster. @type {((queue: Queue) => unknown) | undefined} */
let adoptNewQueue;

/** Applies our fixes to the queues of one cluster. */
class CoreCompat {
    #listener;
    /** @type {QueueAdapter[]} */
    adapters = [];
    isDetached = false;
    /** @type {boolean | undefined} */
    startsItself;
    /** @type {string | undefined} */
    lastFailure;
    lastReaders = new Set();

    /**
     * @param {CompatOptions} options
     * @param {(endpoint: string) => void} onLost - the cluster should remove this broker
     */
    constructor({ logger, onCircuitChange, outbox }, onLost) {
        this.#listener = onLost;
        this.logger = logger;
        this.onCircuitChange = onCircuitChange;
        this.redelivers = outbox !== undefined;
        /** @type {RedisTransport} */
        this.transport = new RedisTransport(this, outbox);
    }

    /**
     * Calls the `add` of a cluster. Core starts the new queue before it returns it. So we adopt it
     * at that start, once the first queue has shown us its class.
     *
     * @template T
     * @param {{ endpoint: string, host: string, port: number }} server
     * @param {() => T} add
     */
    add({ endpoint, host, port }, add) {
        adoptNewQueue = queue =>
            queue.options.host === host &&
            queue.options.port === port &&
            this.#adopt(queue, endpoint);
        try {
            return add();
        } finally {
            adoptNewQueue = undefined;
        }
    }

    /**
     * @param {string} endpoint
     * @param {any} record - what `add` or `find` of the cluster has returned
     * @returns {QueueAdapter | undefined} `undefined` if it has no queue that we can fix
     */
    adopt(endpoint, record) {
        if (record?.imq) {
            return this.#adopt(record.imq, endpoint);
        }
        if (Object.values(record ?? {}).some(value => typeof value?.send === 'function')) {
            this.onUnknownCore(['imq']);
        }
        return undefined;
    }

    /**
     * If this process has lost a broker: a promise for its return.
     *
     * @param {string} endpoint
     * @param {Parameters<Broker['waitForReturn']>[0]} heartbeat
     */
    whenReturned(endpoint, heartbeat) {
        return Broker.lostAt(endpoint)?.waitForReturn(heartbeat);
    }

    /**
     * The manager no longer updates the cluster. Its queues keep their fixes.
     *
     * @param {boolean} isDestroyed - core has destroyed it, but not the brokers that joined meanwhile
     */
    detach(isDestroyed) {
        this.isDetached = true;
        this.lastReaders.forEach(destroyConnection);
        for (const adapter of [...this.adapters]) {
            if (isDestroyed && !adapter.isClosing && (!adapter.queue.reader || this.startsItself)) {
                adapter.queue.destroy().catch(() => {});
            } else if (!adapter.needsWriter && !adapter.connections.subscription) {
                adapter.release();
            }
        }
    }

    /**
     * @param {QueueAdapter} adapter
     * @param {import('./connection.js').Disconnect} disconnect
     */
    async onLost(adapter, { error, wasReady }) {
        const { endpoint, isAnnounced, isClosing, isRemoved, queue } = adapter;

        if (isClosing || isRemoved || this.isDetached) {
            return;
        }
        this.#listener(endpoint);
        this.transport.onLost(adapter);
        // ioredis hides what Redis says before the first command.
        const cause = wasReady ? error : ((await probeTcp(queue.options)) ?? error);
        const what = wasReady ? 'connection closed' : 'cannot connect';

        this.lastFailure = `${endpoint}: ${what}${cause ? ` (${errorText(cause)})` : ''}`;
        if (isAnnounced && !this.isDetached) {
            this.logger.report('warn', 'connectionFailed', this.lastFailure);
        }
    }

    /**
     * @param {QueueAdapter} adapter
     * @param {unknown} error
     */
    onError({ broker: { endpoint } }, error) {
        this.lastFailure = `the queue of ${endpoint} failed: ${errorText(error)}`;
        this.logger.report('warn', 'queueFailed', this.lastFailure);
    }

    onUnknownCore(/** @type {string[]} */ missing) {
        this.logger.once(
            'warn',
            'unknownCore',
            `this version of @imqueue/core lacks what our fixes need: ${missing.join(', ')}.` +
                ' Discovery goes on. Update imqueue-udp-cluster, or set the option "discoveryOnly"',
        );
    }

    /**
     * @param {Queue} queue
     * @param {string} endpoint
     */
    #adopt(queue, endpoint) {
        const known = QueueAdapter.of(queue);

        if (known) {
            // Another manager of the same cluster may have been first.
            return this.adapters.includes(known) ? known : undefined;
        }
        // Only queues of core 3.x have `available`.
        const fixes = FIXES.filter(fix => !(fix.onlyCore2 && 'available' in queue));
        const missing = new Set([
            ...fixes.flatMap(fix => fix.needs).filter(name => !(name in queue)),
            ...fixes.flatMap(fix => fix.unsupported?.(queue) ?? []),
        ]);

        if (missing.size > 0) {
            this.onUnknownCore([...missing]);
            return undefined;
        }
        const adapter = new QueueAdapter(queue, endpoint, this);

        adoptAtStart(queue);
        fixes.forEach(fix => fix.apply(adapter));
        adapter.repair();
        return adapter;
    }
}

/** Lets the class of this queue call `adoptNewQueue` before it connects. */
function adoptAtStart(/** @type {Queue} */ example) {
    for (const method of ['start', 'subscribe']) {
        wrapClass(example, method, (queue, original, args) => {
            if (!QueueAdapter.of(queue)) {
                if (adoptNewQueue?.(queue)) {
                    return queue[method](...args);
                }
                plainQueues.add(queue);
            }
            return original(...args);
        });
    }
}

module.exports = { CoreCompat, brokerStats: Broker.statsAt };
