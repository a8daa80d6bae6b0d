// @ts-check
'use strict';

const { now } = require('../time.js');
const { Broker } = require('./broker.js');
const { isClient, isOpen, ping } = require('./connection.js');

/** @typedef {any} Queue - a `RedisQueue` of core, with its private members */
/** @typedef {import('./connection.js').Client} Client */
/** @typedef {import('./connection.js').Disconnect} Disconnect */

/**
 * @typedef {object} Cluster - what the queues of one clustered queue share: see index.js
 * @property {Set<QueueAdapter>} adapters - one for each of its brokers
 * @property {boolean} isDetached - the manager no longer updates it
 * @property {boolean} isStopped - the application has called `stop()`
 * @property {string | undefined} lastFailure - why it lost a broker
 * @property {(adapter: QueueAdapter, disconnect: Disconnect) => void} onLost
 * @property {(adapter: QueueAdapter, error: unknown) => void} onError
 * @property {(missing: string[]) => void} onUnknownCore
 * @property {import('../logger.js').ThrottledLogger} logger
 */

const CHANNELS = ['reader', 'subscription', 'watcher', 'writer'];
/** Core has one of each for all queues of a process on the same Redis. */
const SHARED_CHANNELS = ['watcher', 'writer'];

/** @type {WeakMap<Queue, QueueAdapter>} */
const adapters = new WeakMap();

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
        /** Whether it was started, or has sent something. */
        this.needsWriter = Boolean(queue.reader);
        this.queue = queue;
        adapters.set(queue, this);
        cluster.adapters.add(this);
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

    /** Whether new messages should go to this broker. */
    get isAvailable() {
        return this.leavingSince === undefined && this.isConnected;
    }

    /** Whether a queue without a manager uses the same writer. Only core 3.x has a list of its queues. */
    get hasPlainNeighbour() {
        const { constructor, writer } = this.queue;

        return [...(constructor.instances ?? [])].some(
            one => one.writer === writer && !adapters.has(one),
        );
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

    /** Opens the writer, unless there is one. */
    openWriter() {
        const { queue } = this;

        this.needsWriter = true;
        if (!queue.writer || queue.writer.status === 'end') {
            queue.writer = undefined;
            queue
                .connect('writer', queue.options)
                .catch((/** @type {unknown} */ error) => this.report(error));
        }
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
        this.cluster.adapters.delete(this);
    }

    /** The queue has ended, or will never be used. */
    release() {
        this.broker.release(this);
        this.cluster.adapters.delete(this);
    }

    onLost(/** @type {Disconnect} */ disconnect) {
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
}

/** Whether this is the name of the queue in which an rpc client gets its replies. */
function isReplyQueue(/** @type {string} */ name) {
    return /-\d+:client$/.test(name);
}

module.exports = { QueueAdapter, isReplyQueue };
