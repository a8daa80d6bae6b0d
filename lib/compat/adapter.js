// @ts-check
'use strict';

const { now } = require('../time.js');
const { Broker } = require('./broker.js');
const { destroyConnection, isClient, isOpen, ping } = require('./connection.js');

/** @typedef {any} Queue - a `RedisQueue` of core, with its private members */
/** @typedef {import('./connection.js').Client} Client */
/** @typedef {import('./connection.js').Disconnect} Disconnect */

/**
 * @typedef {object} Cluster - what the queues of one clustered queue share: see index.js
 * @property {QueueAdapter[]} adapters - one for each of its brokers
 * @property {boolean} isDetached - the manager no longer updates it
 * @property {boolean | undefined} startsItself - by a `send()`; false if the application starts or stops it
 * @property {string | undefined} lastFailure - why it lost a broker
 * @property {(adapter: QueueAdapter, disconnect: Disconnect) => void} onLost
 * @property {(adapter: QueueAdapter, error: unknown) => void} onError
 * @property {(missing: string[]) => void} onUnknownCore
 * @property {import('../logger.js').ThrottledLogger} logger
 * @property {import('./broker.js').CircuitListener} onCircuitChange - the same for all clusters of a manager
 * @property {boolean} redelivers
 * @property {import('./transport.js').RedisTransport} transport
 * @property {Set<Client>} lastReaders - see `keepLastRead`
 */

const CHANNELS = ['reader', 'subscription', 'watcher', 'writer'];
/** Core has one of each for all queues of a process on the same Redis. */
const SHARED_CHANNELS = ['watcher', 'writer'];

/** @type {WeakMap<Queue, QueueAdapter>} */
const adapters = new WeakMap();
/** The started queues without an adapter. Core 3.x has a better list. @type {Set<Queue>} */
const plainQueues = new Set();

/** One queue of core on one broker: its connections, and the state that the fixes share. */
class QueueAdapter {
    /** Whether the broker sends heartbeats. */
    isAnnounced = true;
    /** Whether `destroy()` was called. */
    isClosing = false;
    /** Whether the manager has removed the broker from the cluster. */
    isRemoved = false;
    /** When the broker announced `down`. @type {number | undefined} */
    leavingSince;

    static of(/** @type {Queue} */ queue) {
        return adapters.get(queue);
    }

    /** The queues that use a shared connection. */
    static usersOf(/** @type {Client} */ client) {
        const users = /** @type {QueueAdapter[]} */ ([...(Broker.of(client)?.users ?? [])]);

        return users.filter(
            ({ needsWriter, queue }) =>
                needsWriter && [queue.writer, queue.watcher].includes(client),
        );
    }

    /**
     * @param {Queue} queue
     * @param {string} endpoint
     * @param {Cluster} cluster
     */
    constructor(queue, endpoint, cluster) {
        this.broker = Broker.at(endpoint);
        this.cluster = cluster;
        this.endpoint = endpoint;
        this.health = this.broker.health;
        /** Whether it was started, or has sent something. */
        this.needsWriter = Boolean(queue.reader);
        this.queue = queue;
        adapters.set(queue, this);
        this.joinCluster();
        if (queue.reader) {
            cluster.startsItself ??= false;
        }
        this.broker.users.add(this);
    }

    /** By channel. @returns {Partial<Record<string, Client>>} */
    get connections() {
        const entries = CHANNELS.map(channel => [channel, this.queue[channel]]);

        return Object.fromEntries(entries.filter(([, client]) => isClient(client)));
    }

    /** Whether we look after its connections. If not, core does. */
    get isManaged() {
        return !this.broker.loss && this.broker.users.has(this);
    }

    /** Whether a write would reach the socket now. */
    get isConnected() {
        return !this.isRemoved && isOpen(this.queue.writer);
    }

    get isLeaving() {
        return this.leavingSince !== undefined;
    }

    get runId() {
        return this.broker.runId;
    }

    /** Whether new messages should go to this broker. */
    get isAvailable() {
        return !this.isLeaving && this.isConnected;
    }

    /** A queue without a manager that uses the same writer. */
    get plainNeighbour() {
        const { constructor, writer } = this.queue;

        return [...(constructor.instances ?? plainQueues)].find(
            one => writer && one.writer === writer && !adapters.has(one),
        );
    }

    /** Its credentials, if the broker accepts them. */
    get login() {
        const {
            options: { password, username },
            reader,
        } = this.queue;

        return isOpen(reader) ? { password, username } : undefined;
    }

    /** The heartbeats have stopped. The cluster keeps the broker while it replies to PING. */
    keepWhileHealthy(/** @type {{ leaving: boolean }} */ { leaving }) {
        this.isAnnounced = false;
        this.leavingSince = leaving ? now() : undefined;
        this.broker.monitor();
    }

    /** The heartbeats are back, or come from a new process. */
    onAnnounced() {
        this.isAnnounced = true;
        this.leavingSince = undefined;
        this.broker.checkHealth();
    }

    /** Returns the writer. Opens one if there is none. */
    openWriter() {
        const { queue } = this;
        const { writer } = queue;

        this.needsWriter = true;
        if (writer && writer.status !== 'end') {
            return writer;
        }
        queue.writer = undefined;
        queue
            .connect('writer', queue.options)
            .catch((/** @type {unknown} */ error) => this.report(error));
        return queue.writer;
    }

    /** Takes over the connections that other queues have opened, and replaces a missing writer. */
    repair() {
        if (this.isManaged && !this.isClosing) {
            if (this.needsWriter) {
                this.openWriter();
            }
            this.broker.watch(this);
            if (this.needsWriter && this.isConnected && !this.queue.reader) {
                // It may be the only connection. Then an idle timeout would look like a crash.
                ping(this.queue.writer);
            }
        }
    }

    /** Takes a connection away from core, which then neither uses nor reopens it. */
    takeConnection(/** @type {'reader' | 'subscription'} */ channel) {
        const client = this.queue[channel];

        this.queue[channel] = undefined;
        ['end', 'error', 'ready'].forEach(event => client?.removeAllListeners(event));
        return client?.on('error', () => {});
    }

    /** Call it before the `remove` of the cluster. */
    beforeRemove() {
        this.isRemoved = true;
        this.#leaveCluster();
    }

    /** The queue has ended, or will never be used. */
    release() {
        this.broker.release(this);
        this.#leaveCluster();
    }

    /**
     * Behind a partition, Redis does not see us close a reader, and hands it the next message. So
     * the reader of a lost broker stays until its pending read has ended.
     */
    keepLastRead() {
        const { cluster, queue } = this;

        if (isOpen(queue.reader) && !cluster.isDetached) {
            const reader = this.takeConnection('reader');

            reader.stream.unref();
            cluster.lastReaders.add(reader);
            // `destroy()` would remove the handlers of that message.
            queue.removeAllListeners = () => queue;
            ping(reader).then(() => {
                cluster.lastReaders.delete(reader);
                destroyConnection(reader);
            });
        }
    }

    onLost(/** @type {Disconnect} */ disconnect) {
        // Its own reconnect would miss a writer that one of our queues has opened.
        this.plainNeighbour?.scheduleReconnect('writer');
        // The next queue on this broker would inherit them.
        SHARED_CHANNELS.forEach(channel => (this.queue[channel] = undefined));
        this.cluster.onLost(this, disconnect);
    }

    /** Logs an error that the application does not get. */
    report(/** @type {unknown} */ error) {
        if (!this.isClosing) {
            this.cluster.onError(this, error);
        }
    }

    /** Makes it a target of routing. */
    joinCluster() {
        if (!this.cluster.adapters.includes(this)) {
            this.cluster.adapters.push(this);
        }
    }

    #leaveCluster() {
        const index = this.cluster.adapters.indexOf(this);

        if (index >= 0) {
            this.cluster.adapters.splice(index, 1);
            this.cluster.transport.onLeft(this);
        }
    }
}

/** Whether this is the name of the queue in which an rpc client gets its replies. */
function isReplyQueue(/** @type {string} */ name) {
    return /-\d+:client$/.test(name);
}

module.exports = { QueueAdapter, isReplyQueue, plainQueues };
