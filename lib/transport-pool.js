// @ts-check
'use strict';

const { hostname } = require('node:os');

const { askForCredentials } = require('./credentials.js');
const { oneLine } = require('./logger.js');
const { Transport } = require('./native/transport.js');
const tls = require('./tls.js');

/** @import { QueueOptions } from './native/types.js' */
/** @import { ClusterStats, RemovalReason } from '../index.js' */

/**
 * @typedef {object} PoolOptions
 * @property {import('./native/bridge.js').NativeBridge} bridge
 * @property {import('./logger.js').ThrottledLogger} logger
 * @property {import('./native/transport.js').Owner['onCircuit']} onCircuit
 * @property {import('./native/transport.js').Owner['onFailed']} onFailed
 * @property {number} [concurrency]
 * @property {import('../index.js').CredentialsProvider} [credentials]
 * @property {boolean} hasTlsUrls - whether an entry of the list has the scheme `rediss`
 * @property {number} [handlerTimeout] - in ms
 * @property {number} maxMessageBytes
 * @property {number} [outboxBytes] - with the option `redeliver`
 * @property {Record<string, number>} routing - the timings that are set
 */

/** @type {Record<RemovalReason, 'silent' | 'unlisted' | 'down' | 'banned'>} */
const PRESENCES = {
    lapsed: 'silent',
    leaving: 'down',
    replaced: 'banned',
    unauthenticated: 'banned',
    unlisted: 'unlisted',
};

/** The transports of a manager, one for each login. It is also their source: it tells them of brokers. */
class TransportPool {
    /** What the transports that are closed have counted. */
    #closed = { outbox: { forgotten: 0, redelivered: 0 }, queues: {} };
    #options;
    #discovery;
    /** By login. @type {Map<string, Transport>} */
    #transports = new Map();
    /** Documented in index.d.ts. @type {ClusterStats['failures']} */
    failures = { cutSubscriptions: 0, events: 0, messages: 0, tooLarge: 0 };
    /** The queues that are started, or have only subscribed. @type {Set<object>} */
    startedQueues = new Set();

    /**
     * @param {import('./discovery.js').Discovery} discovery
     * @param {PoolOptions} options
     */
    constructor(discovery, options) {
        this.#options = options;
        this.#discovery = discovery;
        this.concurrency = options.concurrency;
        this.handlerTimeout = options.handlerTimeout;
        this.logger = options.logger;
        this.maxMessageBytes = options.maxMessageBytes;
        this.redelivers = options.outboxBytes !== undefined;
    }

    get hasBrokers() {
        return !this.#discovery.isEmpty;
    }

    /**
     * The transport for a queue. Hold it at once.
     *
     * @param {string} key - of the queue
     * @param {QueueOptions} options
     */
    get(key, options) {
        const login = JSON.stringify([
            options.username,
            options.password,
            options.tls || undefined,
        ]);

        return this.#transports.get(login) ?? this.#open(login, key, options);
    }

    /** Why the started queues cannot work, if that is so. */
    obstacle() {
        const used = [...this.#transports.values()].filter(transport => transport.hasOpenQueues);
        const obstacle = used.map(({ native }) => native.obstacle()).find(Boolean);

        if (this.startedQueues.size === 0) {
            return 'no queue is started';
        }
        return obstacle
            ? [oneLine(obstacle, 1000), this.#discovery.problem].filter(Boolean).join('; ')
            : undefined;
    }

    /** Waits until all messages so far are confirmed or have failed. */
    async flush() {
        await Promise.all(
            [...this.#transports.values()].map(one => one.heldRequest(id => one.native.flush(id))),
        );
    }

    /** A broker announces itself: for the first time, again, or under a new id. */
    joined(/** @type {string} */ endpoint) {
        const server = this.#discovery.get(endpoint);

        this.#transports.forEach(transport => server && transport.setBroker(server, 'up'));
    }

    /** @type {(endpoint: string, reason: RemovalReason) => void} */
    left(endpoint, reason) {
        for (const transport of this.#transports.values()) {
            const broker = transport.brokers.get(endpoint);

            if (broker) {
                transport.setBroker(broker.server, PRESENCES[reason]);
            }
        }
    }

    /** Bans the brokers that are kept without heartbeats. */
    dropSilent() {
        for (const { brokers } of this.#transports.values()) {
            brokers.forEach(
                ({ presence }, endpoint) =>
                    presence === 'up' ||
                    presence === 'unlisted' ||
                    this.left(endpoint, 'unauthenticated'),
            );
        }
    }

    /** The sums over all transports. @returns {Pick<ClusterStats, 'brokers' | 'failures' | 'outbox' | 'queues'>} */
    stats() {
        const { outbox, queues } = structuredClone(this.#closed);
        const stats = { brokers: {}, outbox: { bytes: 0, messages: 0, ...outbox }, queues };

        this.#transports.forEach(transport => addStats(transport, stats));
        return { ...stats, failures: { ...this.failures } };
    }

    /** @type {(login: string, firstQueue: string, options: QueueOptions) => Transport} */
    #open(login, firstQueue, { password, tls: tlsOptions, username }) {
        const {
            bridge,
            credentials,
            hasTlsUrls,
            logger,
            onCircuit,
            onFailed,
            outboxBytes,
            routing,
        } = this.#options;
        const queueLogin =
            username || password
                ? {
                      password: String(password || ''),
                      username: username ? String(username) : undefined,
                  }
                : undefined;
        const options = {
            firstQueue,
            maxMessageBytes: this.maxMessageBytes,
            outboxBytes,
            owner: `pid:${process.pid}:host:${hostname()}`,
            routing,
            tls:
                tlsOptions || hasTlsUrls
                    ? tls.nativeOptions(tlsOptions || true, text =>
                          logger.report('error', 'tls', text),
                      )
                    : undefined,
        };
        const transport = new Transport(bridge.fork(), options, {
            // The most specific login wins as a whole: that of a URL, then `credentials`, then that of the queue.
            accessTo: server => ({
                asksForLogin: credentials !== undefined,
                login: server.login ?? (credentials ? undefined : queueLogin),
                usesTls: Boolean(tlsOptions) || server.requiresTls,
            }),
            askForLogin: broker =>
                askForCredentials(
                    /** @type {import('../index.js').CredentialsProvider} */ (credentials),
                    broker,
                ),
            discovery: this.#discovery,
            logger,
            onCircuit,
            onFailed: (error, count, firstTicket) => {
                this.failures.messages += count;
                onFailed(error, count, firstTicket);
            },
            onNotice: code => {
                this.failures.cutSubscriptions += Number(code === 'subscriptionCut');
                this.failures.tooLarge += Number(code === 'messageTooLarge');
            },
            onUnused: () => {
                this.#keepCounts(transport);
                this.#transports.delete(login);
            },
        });

        this.#transports.set(login, transport);
        this.#discovery.all().forEach(server => transport.setBroker(server, 'up'));
        return transport;
    }

    /** Keeps the counts of a transport that closes, without the values that describe the present. */
    #keepCounts(/** @type {Transport} */ transport) {
        const { outbox, queues } = addStats(transport, { brokers: {}, ...this.#closed });
        const ended = Object.entries(queues).map(([name, counts]) => [
            name,
            { ...counts, oldestRunningMs: 0, running: 0 },
        ]);

        this.#closed = {
            outbox: { forgotten: outbox.forgotten, redelivered: outbox.redelivered },
            queues: Object.fromEntries(
                ended.filter(([, counts]) => Object.values(counts).some(Boolean)),
            ),
        };
    }
}

/**
 * A broker counts as ready, and its circuit as closed, only if that is so for each login.
 *
 * @param {Transport} transport
 * @param {Record<'brokers' | 'outbox' | 'queues', Record<string, any>>} stats
 */
function addStats(transport, stats) {
    transport.native.stats((group, subject, name, value) => {
        const values = group === 'outbox' ? stats.outbox : ownEntry(stats[group], subject);

        if (name === 'oldestRunningMs') {
            values[name] = Math.max(values[name] ?? 0, Number(value));
        } else if (typeof value === 'number') {
            values[name] = (values[name] ?? 0) + value;
        } else if (!['closed', 'ready'].includes(value) || !values[name]) {
            values[name] = oneLine(value);
        }
    });
    return stats;
}

/** Adds the entry if it is missing. A queue may have a name that each object inherits, such as `constructor`. */
function ownEntry(/** @type {Record<string, any>} */ object, /** @type {string} */ key) {
    if (!Object.hasOwn(object, key)) {
        Object.defineProperty(object, key, {
            configurable: true,
            enumerable: true,
            value: {},
            writable: true,
        });
    }
    return object[key];
}

exports.TransportPool = TransportPool;
