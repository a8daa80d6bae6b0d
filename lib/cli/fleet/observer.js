'use strict';

const { EventEmitter } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');

const { UDPClusterManager } = require('../../../index.js');
const { endpointOf } = require('../../util/server.js');
const { now } = require('../../util/time.js');
const { brokerStatus, printable } = require('../format.js');
const { UsageError } = require('../options.js');
const { ObservedBroker, distinct } = require('./broker.js');
const { Fleet, SLOW_INTERVAL_MS } = require('./model.js');
const { BrokerPoller, OVERDUE_MS } = require('./poller.js');
const { CONFIRM_MS } = require('./problems.js');
const { Semaphore } = require('./semaphore.js');

/**
 * @typedef {import('../options.js').Settings & { isEager?: boolean, readsErrors?: boolean }}
 *     ObserverOptions - one-shot commands set `isEager` to scan all keys up front, and the
 *     dashboard sets `readsErrors` to sample why messages became dead letters
 */

const POLL_MS = 1000;

/**
 * The maximum fraction of time to spend on snapshots. With 50 brokers and 100 queues, each takes
 * over 100 ms, and the dashboard's pod only has half a CPU.
 */
const SNAPSHOT_SHARE = 0.1;

/** How many brokers can be running expensive commands concurrently, for polls and per request. */
const BROKER_CONCURRENCY = { poll: 4, request: 10 };

/**
 * How many departed brokers to remember. It's enough to replace a large fleet twice over, but keeps
 * forged heartbeats from piling up.
 */
const MAX_DEPARTED = 100;

const DEFAULT_WAIT_SECONDS = 15;
const DEFAULT_LOOKUP_SECONDS = 5;

/** @typedef {{ tick: [], change: [import('./types.js').Change], log: [string] }} ObserverEvents */

/**
 * Discovers brokers through heartbeats or a list, polls them, and feeds the results to the model.
 * It listens passively, so it never steals heartbeats from services on this host. It runs until the
 * process exits.
 *
 * @extends {EventEmitter<ObserverEvents>}
 */
class Observer extends EventEmitter {
    #settings;
    /**
     * List entries for individual brokers, keyed by address. Their credentials and TLS setting
     * apply even if the broker is discovered some other way.
     */
    #ownEntries;
    /** @type {Map<ObservedBroker, { poller: BrokerPoller, running?: Promise<void> }>} */
    #polls = new Map();
    /** The brokers that have left, oldest first. @type {Set<ObservedBroker>} */
    #departed = new Set();
    #nextSnapshotAt = 0;
    #isSettled = false;
    #semaphore = new Semaphore(BROKER_CONCURRENCY.poll);
    /** @type {InstanceType<typeof UDPClusterManager>[]} */
    #lists = [];
    /** Each broker's last reported status. @type {WeakMap<ObservedBroker, string>} */
    #reported = new WeakMap();

    /** @throws {UsageError} if a manager can't start, for example because a key file is missing */
    constructor(/** @type {ObserverOptions} */ settings) {
        super();
        const { keyFile, list, listens, mustBeAnnounced = [], name, port, prefix } = settings;
        const entries = list?.entries ?? [];

        this.#settings = settings;
        this.#ownEntries = new Map(
            [...entries, ...mustBeAnnounced]
                .filter(({ isDns }) => !isDns)
                .map(entry => [endpointOf(entry), entry]),
        );
        this.fleet = new Fleet(prefix, now(), listens);
        this.fleet.unresolved = new Set(entries.map(({ shown }) => shown));
        /** The latest snapshot. It's refreshed every second, or less often for a large fleet. */
        this.snapshot = this.fleet.update(now());
        /** The manager that listens for heartbeats, if the command listens at all. */
        this.manager = listens ? this.#follow({ keyFile, name, port }) : undefined;
        this.manager?.on('add', server => this.#announced(server));
        this.manager?.on('update', server => this.#announced(server, true));
        // Give each entry its own manager, so that we can tell which ones have resolved even if two
        // lead to the same broker.
        for (const entry of entries) {
            const manager = this.#follow({ brokers: [entry.shown] });

            this.#lists.push(manager.on('add', server => this.#listed(server, entry)));
        }
        setInterval(() => {
            if (!this.#isSettled) {
                this.#refresh(now() >= this.#nextSnapshotAt);
                this.emit('tick');
            }
        }, POLL_MS);
    }

    /** For one-shot commands: finds all brokers, counts all queues and returns a snapshot. */
    static async inspect(/** @type {ObserverOptions} */ settings) {
        const observer = new Observer({ ...settings, isEager: true }).on('log', console.error);

        await observer.discover(settings);
        return observer.settle();
    }

    /** Gets or creates the broker at this address, which is polled even if it isn't announced. */
    add(/** @type {import('./connection.js').Endpoint} */ { host, port }) {
        const address = endpointOf({ host, port });
        const { credentials, usesTls } = this.#ownEntries.get(address) ?? {};
        const broker =
            this.fleet.brokers.get(address) ??
            new ObservedBroker({ host, credentials, port, usesTls });

        this.fleet.brokers.set(broker.address, broker);
        return broker;
    }

    /**
     * Waits up to `wait` seconds for a full round of heartbeats and at least `expect` brokers.
     * Given `wait` without `expect`, it listens for the entire time. A list is complete as soon as
     * DNS has answered.
     *
     * @param {{ expect?: number, wait?: number }} limits
     */
    async discover({ wait, expect = wait && this.manager ? Infinity : 1 }) {
        const deadline =
            now() + 1000 * (wait ?? (this.manager ? DEFAULT_WAIT_SECONDS : DEFAULT_LOOKUP_SECONDS));
        // Extend the default wait if necessary to let a slow round of heartbeats finish.
        const graceMs = () => (wait || !this.fleet.firstHeartbeatAt ? 0 : this.#roundMs);
        const isDone = () => this.fleet.isDiscovered(now()) && this.fleet.announced >= expect;

        while (!isDone() && now() < deadline + graceMs()) {
            await sleep(50);
        }
    }

    /** Returns a fresh snapshot. Its problems may not be confirmed yet. */
    async count() {
        // The first poll finds the queues, and the second poll counts their messages.
        await this.#refresh();
        return this.#recount();
    }

    /**
     * Returns a fresh snapshot, after giving pending symptoms time to clear up or become problems.
     * Polling then stops so that it doesn't compete with `doctor`'s checks.
     */
    async settle() {
        await this.count();
        for (
            const deadline = now() + Math.max(OVERDUE_MS, this.#roundMs + CONFIRM_MS) + 2 * POLL_MS;
            this.snapshot.hasPending && now() < deadline;
        ) {
            await sleep(50);
        }
        // Polling a large fleet takes seconds, so the snapshot may be from early in the wait.
        if (this.snapshot.hasPending) {
            await this.#recount();
        }
        this.#isSettled = true;
        return this.snapshot;
    }

    /**
     * Resolves a queue name to its key. If we haven't seen the queue, returns every key that it
     * could refer to.
     *
     * @param {string} name - a full key, or a name under our prefix or `@imqueue/job`'s
     */
    keysOf(name) {
        const { prefix } = this.#settings;
        const exact = [...(name.includes(':') ? [name] : []), `${prefix}:${name}`];
        const known = exact.find(key => this.fleet.queues.includes(key));

        return known ? [known] : [...exact, `${prefix}-job:${name}`];
    }

    /** Returns the keys that a request for this queue's work may read. */
    #workKeysOf(/** @type {string} */ name) {
        const { prefix } = this.#settings;
        const candidates = this.keysOf(name);
        // Requests aren't authenticated, so only read a key outside our prefixes if it's a known
        // queue.
        const keys = candidates.filter(
            key =>
                [`${prefix}:`, `${prefix}-job:`].some(start => key.startsWith(start)) ||
                this.fleet.queues.includes(key),
        );

        if (keys.length < candidates.length && this.snapshot.unknown.length > 0) {
            throw new Error(this.snapshot.unknown[0]);
        }
        return keys;
    }

    /**
     * Queries every broker for each queue's total of waiting, due and leased messages. This doesn't
     * depend on the scan.
     *
     * @param {string[]} names
     * @returns {Promise<number[]>} rejects with the reason if any part of a total is unknown
     */
    async countWork(names) {
        const keys = names.map(name => this.#workKeysOf(name));

        // Wait for each broker's first poll, which reveals whether it's a duplicate of another.
        await Promise.all(
            [...this.#polls].map(([{ reading }, { running }]) =>
                reading.pingMs || reading.fault ? undefined : running,
            ),
        );
        const brokers = distinct([...this.#polls.keys()].filter(({ state }) => state !== 'lost'));
        const live = [...this.#polls].filter(([broker]) => brokers.includes(broker));

        if (live.length === 0 || !this.fleet.isDiscovered(now())) {
            throw new Error(this.fleet.incompleteReason);
        }
        // Use a separate semaphore for each request, so that a hung broker can't hold up polling.
        const semaphore = new Semaphore(BROKER_CONCURRENCY.request);
        const counts = live.map(([{ address }, { poller }]) =>
            semaphore
                .run(() => poller.countWork(keys))
                .catch(error => {
                    throw new Error(`${address} ${error.message}`);
                }),
        );
        // Wait for every broker even if one fails, so that callers can limit concurrent counts.
        await Promise.allSettled(counts);
        const byBroker = await Promise.all(counts);

        return names.map((_, index) => byBroker.reduce((sum, totals) => sum + totals[index], 0));
    }

    /** How long to wait for a round of heartbeats. It's capped in case the interval is forged. */
    get #roundMs() {
        return Math.min(this.fleet.interval, SLOW_INTERVAL_MS);
    }

    /** Starts a manager and tracks the brokers that it removes. */
    #follow(
        /** @type {Partial<import('../../../index.js').RustUDPClusterManagerOptions>} */ options,
    ) {
        const log = (/** @type {string} */ line) =>
            this.emit('log', printable(line.replace(/^\w+: /, '')));
        const logger = { info() {}, warn: log, error: log };

        try {
            return new UDPClusterManager({ ...options, logger, passive: true }).on(
                'remove',
                (server, reason) => {
                    const broker = this.add(server);
                    const isIn = (/** @type {Observer['manager']} */ manager) =>
                        manager?.servers.some(member => endpointOf(member) === broker.address);

                    broker.isListed = this.#lists.some(isIn);
                    if (!broker.isListed && !(reason === 'unlisted' && isIn(this.manager))) {
                        broker.removed = reason;
                        this.#depart(broker);
                    }
                    this.#report(broker);
                },
            );
        } catch (/** @type {any} */ error) {
            throw new UsageError(error.message);
        }
    }

    /** Records a departure. At the limit, lost and empty brokers go first. */
    #depart(/** @type {ObservedBroker} */ broker) {
        if (this.#departed.add(broker).size > MAX_DEPARTED) {
            const all = [...this.#departed];
            const lost = all.filter(({ reading }) => !reading.pingMs);
            const oldest = lost.find(({ messages }) => messages === 0) ?? lost[0] ?? all[0];

            this.#departed.delete(oldest);
            if (this.fleet.brokers.get(oldest.address) === oldest) {
                this.fleet.brokers.delete(oldest.address);
            }
        }
    }

    #listed(
        /** @type {import('../../../index.js').ClusterServer} */ server,
        /** @type {import('../options.js').Entry} */ entry,
    ) {
        const broker = this.add(server);

        broker.isListed = true;
        if (!this.#ownEntries.has(broker.address)) {
            broker.endpoint.serverName ??= entry.host;
        }
        this.fleet.unresolved.delete(entry.shown);
        if (broker.removed) {
            this.#announced(server);
        }
    }

    #announced(/** @type {import('../../../index.js').ClusterServer} */ server, isRestart = false) {
        const broker = this.add(server);

        // Listed brokers don't send heartbeats, so their interval is 0.
        if (server.timeout > 0) {
            this.fleet.firstHeartbeatAt ??= now();
        }
        broker.announced(server, now());
        this.#departed.delete(broker);
        this.#report(
            broker,
            isRestart && !broker.isContested ? 'announced with a new ID' : undefined,
        );
        // During a heartbeat flood, only connect to brokers that last until the next tick.
        if (this.#polls.size < MAX_DEPARTED) {
            this.#poll(broker);
        }
    }

    /** Returns a snapshot based entirely on polls that start after this call. */
    async #recount() {
        // While we were waiting for a slow broker, the timer may have started polls that don't
        // include its queues. Let those finish first.
        await Promise.all([...this.#polls.values()].map(({ running }) => running));
        await this.#refresh();
        this.snapshot = this.fleet.update(now());
        return this.snapshot;
    }

    /** Takes a snapshot and starts the next round of polls. */
    #refresh(takesSnapshot = true) {
        if (takesSnapshot) {
            const start = now();

            this.snapshot = this.fleet.update(start);
            this.#nextSnapshotAt = start + (now() - start) / SNAPSHOT_SHARE;
        }
        for (const [broker, { poller, running }] of this.#polls) {
            if (
                !running &&
                (broker.isBanned || this.fleet.brokers.get(broker.address) !== broker)
            ) {
                poller.close();
                this.#polls.delete(broker);
            }
        }
        const brokers = [...this.fleet.brokers.values()].filter(({ isBanned }) => !isBanned);
        return Promise.all(brokers.map(broker => this.#poll(broker)));
    }

    /** Polls a broker unless its last poll is still running, so a hung one can't delay the rest. */
    #poll(/** @type {ObservedBroker} */ broker) {
        const poll = this.#polls.get(broker) ?? {
            poller: new BrokerPoller(broker.endpoint, this.#settings, {
                brokers: this.fleet.brokers,
                semaphore: this.#semaphore,
            }),
        };
        const isRemoved = Boolean(broker.removed);
        const mayConnect = !broker.removed || broker.removed === 'neverAnnounced';

        this.#polls.set(broker, poll);
        poll.running ??= poll.poller.poll(this.fleet.queues, mayConnect).then(reading => {
            poll.running = undefined;
            broker.wasRemovedAtPoll = isRemoved;
            const restart = broker.polled(reading, now());

            this.#report(broker);
            if (restart) {
                this.#report(broker, restart);
            }
        });
        return poll.running;
    }

    /**
     * Emits an event, or else the broker's status if that has changed.
     *
     * @param {ObservedBroker} broker
     * @param {string} [event]
     */
    #report(broker, event) {
        const { address, fault, name, state } = broker.view();
        const status = brokerStatus({ state, fault });

        if (event || status !== this.#reported.get(broker)) {
            this.#reported.set(broker, status);
            this.emit('change', {
                at: new Date().toISOString(),
                address,
                name,
                state,
                fault,
                text: event ?? status,
            });
        }
    }
}

exports.Observer = Observer;
