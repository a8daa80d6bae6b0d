// @ts-check
'use strict';

const { probeTcp } = require('../probe-tcp.js');
const { Health } = require('../routing/health.js');
const { after, now, sleep, withTimeout } = require('../time.js');
const { destroyConnection, isOpen, keepOpen, ping } = require('./connection.js');

/** @typedef {import('./connection.js').Client} Client */
/** @typedef {import('./connection.js').Disconnect} Disconnect */
/** @typedef {(endpoint: string, isOpen: boolean, cause: import('../../index.js').CircuitCause) => void} CircuitListener */

/**
 * @typedef {object} User - a queue on a broker: see adapter.js
 * @property {Partial<Record<string, Client>>} connections - by channel
 * @property {{ onCircuitChange: CircuitListener }} cluster
 * @property {boolean} isAnnounced
 * @property {object | undefined} login
 * @property {() => void} keepLastRead
 * @property {(disconnect: Disconnect) => void} onLost
 * @property {(error: unknown) => void} report
 */

/** How long a broker may take to reply to PING. The same as in core 3.7. */
const PING_TIMEOUT_MS = 2000;
/** Between two PINGs to a broker without heartbeats. */
const PING_INTERVAL_MS = 1000;
/** How long heartbeats are ignored, by the number of times in a row that we could not connect. */
const BACKOFF_MS = [0, 500, 1000, 2000, 5000];
/** How often to look for a new heartbeat of a lost broker. */
const RETURN_POLL_MS = 25;
/** How long a loss is remembered for clusters that do not exist yet. */
const LOSS_MEMORY_MS = 60_000;

/** By endpoint. @type {Map<string, Broker>} */
const brokers = new Map();
/** @type {WeakMap<Client, Broker>} */
const watched = new WeakMap();

/**
 * What this process knows about a broker. All clusters share it, as they share core's writer.
 *
 * A broker is lost when its last connection closes, or when it fails a health check. A lost broker
 * that returns gets a new object.
 */
class Broker {
    /** How often in a row we could not connect. */
    #failures;
    /** The writer that has asked for `runId` since it connected. @type {Client | undefined} */
    #identifiedBy;
    #isChecking = false;
    #isMonitored = false;
    /** Earlier heartbeats do not show that it is back. */
    #retryAt = 0;
    hasReturned = false;
    /** Why it is lost. @type {Disconnect | undefined} */
    loss;
    /** Identifies the Redis process, after `identify`. @type {unknown} */
    runId;
    /** @type {Set<User>} */
    users = new Set();

    /** The broker at an endpoint, for a new queue. */
    static at(/** @type {string} */ endpoint) {
        const known = brokers.get(endpoint);
        const broker = known && !known.loss ? known : new Broker(endpoint, known);

        brokers.set(endpoint, broker);
        return broker;
    }

    /** The broker at an endpoint, if it is lost and has not returned. */
    static lostAt(/** @type {string} */ endpoint) {
        const broker = brokers.get(endpoint);

        return broker?.loss && !broker.hasReturned ? broker : undefined;
    }

    /** What routing has counted for an endpoint, if a queue uses it or has just lost it. */
    static statsAt(/** @type {string} */ endpoint) {
        const health = brokers.get(endpoint)?.health;

        return (
            health && {
                ...health.counters,
                circuit: health.circuit.state(now()),
                pending: health.pending,
            }
        );
    }

    /** The broker that keeps this connection open. */
    static of(/** @type {Client} */ client) {
        const broker = watched.get(client);

        return broker?.loss ? undefined : broker;
    }

    /**
     * @param {string} endpoint
     * @param {Broker} [previous] - the lost one at this endpoint
     */
    constructor(endpoint, previous) {
        this.endpoint = endpoint;
        this.#failures = /** @type {number} */ (previous ? previous.#failures : 0);
        /** @type {Health} */
        this.health = previous?.health ?? new Health(notifyCircuitChange.bind(undefined, endpoint));
    }

    /** Asks for `runId`, once for each connection. If Redis does not tell, each reconnect counts as a restart. */
    identify(/** @type {Client} */ writer) {
        if (this.#identifiedBy !== writer) {
            this.#identifiedBy = writer;
            writer.info('server', (/** @type {unknown} */ _, info = '') => {
                this.runId = /run_id:(\w+)/.exec(info)?.[1] ?? Symbol('unknown');
            });
        }
    }

    /** Reopens the connections of a queue from now on. */
    watch(/** @type {User} */ user) {
        for (const [channel, client] of Object.entries(user.connections)) {
            if (!watched.has(client)) {
                keepOpen(client, {
                    isWriter: channel === 'writer',
                    onClose: close => Broker.of(client)?.onClose(client, close) ?? false,
                    onError: error => user.report(error),
                });
            }
            watched.set(client, this);
        }
    }

    /** A queue has ended. */
    release(/** @type {User} */ user) {
        this.users.delete(user);
        if (this.users.size === 0 && !this.loss) {
            this.#forget();
        }
    }

    /**
     * @param {Client} client
     * @param {Disconnect} disconnect
     * @returns {boolean} whether to reopen it
     */
    onClose(client, disconnect) {
        const users = [...this.users].filter(one =>
            Object.values(one.connections).includes(client),
        );

        if (client === this.#identifiedBy) {
            this.#identifiedBy = undefined;
        }
        if (users.length === 0) {
            return false;
        }
        if (!this.#clients().some(isOpen)) {
            this.#lose(disconnect);
            return false;
        }
        if (disconnect.wasReady) {
            // If its host has rebooted, the others are half-open. They close when they are used.
            this.#ping();
        } else if (disconnect.error?.code === 'ECONNREFUSED') {
            this.checkHealth();
        } else {
            // The queue that opened a shared connection may have ended, and its ACL user with it.
            Object.assign(client.options, users.findLast(user => user.login)?.login);
            users[0].report(disconnect.error ?? new Error('a new connection was closed at once'));
        }
        return true;
    }

    /** Finds out whether its open connections are dead. */
    async checkHealth() {
        if (!this.#isChecking && this.#clients().some(isOpen)) {
            this.#isChecking = true;
            await this.#requirePong();
            this.#isChecking = false;
        }
    }

    /** Checks its health for as long as its heartbeats are missing. */
    async monitor() {
        if (this.#isMonitored) {
            return;
        }
        this.#isMonitored = true;
        while (!this.loss && [...this.users].some(user => !user.isAnnounced)) {
            await this.#requirePong();
            await sleep(PING_INTERVAL_MS);
        }
        this.#isMonitored = false;
    }

    /**
     * Waits for a new heartbeat and an open port. The port alone could be another Redis.
     *
     * @param {() => { host: string, port: number, lastSeen: number } | undefined} heartbeat - the
     *     latest one; `undefined` ends the wait
     */
    async waitForReturn(heartbeat) {
        let latest;

        while (!this.hasReturned && (latest = heartbeat())) {
            if (latest.lastSeen > this.#retryAt) {
                this.#retryAt = now();
                this.hasReturned = !(await probeTcp(latest, 0)) || this.hasReturned;
            } else {
                await sleep(RETURN_POLL_MS);
            }
        }
    }

    async #requirePong() {
        if (!(await this.#ping())) {
            this.#lose({ error: new Error('no reply to PING'), wasReady: true });
        }
    }

    /** Writes to all connections. Resolves with whether one replies to PING in time. */
    async #ping() {
        const readers = new Set([...this.users].map(user => user.connections.reader));
        const replies = [];

        for (const client of this.#clients()) {
            if (!readers.has(client)) {
                replies.push(ping(client).then(hasReplied => hasReplied || Promise.reject()));
            } else if (isOpen(client)) {
                // PINGs would pile up behind its blocking read. Redis ignores an empty line, but a
                // host that has rebooted resets the connection.
                client.stream.write('\r\n');
            }
        }
        return withTimeout(PING_TIMEOUT_MS, Promise.any(replies)).catch(() => false);
    }

    #lose(/** @type {Disconnect} */ loss) {
        if (this.loss) {
            return;
        }
        this.loss = loss;
        this.#failures = loss.wasReady ? 0 : this.#failures + 1;
        this.#retryAt = now() + BACKOFF_MS[Math.min(this.#failures, BACKOFF_MS.length - 1)];
        this.users.forEach(user => user.keepLastRead());
        this.#clients().forEach(destroyConnection);
        [...this.users].forEach(user => user.onLost(loss));
        after(LOSS_MEMORY_MS, () => this.#forget());
    }

    #clients() {
        return [...new Set([...this.users].flatMap(user => Object.values(user.connections)))];
    }

    #forget() {
        if (brokers.get(this.endpoint) === this) {
            brokers.delete(this.endpoint);
        }
    }
}

/** Tells each manager once. @type {CircuitListener} */
function notifyCircuitChange(endpoint, ...change) {
    const users = [...(brokers.get(endpoint)?.users ?? [])];

    for (const listener of new Set(users.map(user => user.cluster.onCircuitChange))) {
        // Not from inside the router: a listener may send a message.
        process.nextTick(listener, endpoint, ...change);
    }
}

exports.Broker = Broker;
