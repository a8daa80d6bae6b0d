// @ts-check
'use strict';

const { EventEmitter } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');

const { UDPClusterManager } = require('../../../index.js');
const { endpointOf } = require('../../util/server.js');
const { now } = require('../../util/time.js');
const { printable } = require('../format.js');
const { UsageError } = require('../options.js');
const { ObservedBroker, distinct } = require('./broker.js');
const { Fleet, SLOW_INTERVAL_MS } = require('./model.js');
const { BrokerPoller, OVERDUE_MS } = require('./poller.js');
const { CONFIRM_MS } = require('./problems.js');
const { Turns } = require('./turns.js');

/**
 * @typedef {import('../options.js').Settings & { isEager?: boolean }} ObserverOptions - `isEager`
 *     is for commands that print once and exit, which scan all keys at once
 */

const POLL_MS = 1000;

/**
 * The share of the time that taking snapshots may use. One of 50 brokers and 100 queues takes over
 * 100 ms, and the dashboard's pod has half a CPU.
 */
const SNAPSHOT_SHARE = 0.1;

/** How many brokers get the heavy commands of a poll, or of a request, at the same time. */
const BROKERS_AT_ONCE = { poll: 4, request: 10 };

/**
 * How many brokers are remembered after they leave. That covers replacing all brokers of a large
 * fleet twice, but keeps forged heartbeats from piling up.
 */
const MAX_DEPARTED = 100;

const DEFAULT_WAIT_SECONDS = 15;
const DEFAULT_LOOKUP_SECONDS = 5;

/**
 * Feeds the model: finds brokers by their heartbeats or in a list, and polls each broker. The
 * observer takes no heartbeat away from the services of this host, and runs until the process
 * exits.
 *
 * @extends {EventEmitter<{ tick: [], change: [import('./types.js').Change], notice: [string] }>}
 */
class Observer extends EventEmitter {
    #settings;
    /**
     * The entries that name a single broker, by address. The login and the scheme of such an entry
     * apply even if the broker is found in another way.
     */
    #ownEntries;
    /** @type {Map<ObservedBroker, { poller: BrokerPoller, running?: Promise<void> }>} */
    #polls = new Map();
    /** The brokers that have left, oldest first. @type {Set<ObservedBroker>} */
    #departed = new Set();
    #nextSnapshotAt = 0;
    #isSettled = false;
    #turns = new Turns(BROKERS_AT_ONCE.poll);
    /** @type {InstanceType<typeof UDPClusterManager>[]} */
    #lists = [];
    /** The text of the last change. @type {WeakMap<ObservedBroker, string>} */
    #reported = new WeakMap();

    /** @throws {UsageError} if a manager cannot start, such as with an unreadable key file */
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
        /** The latest state of the fleet, which is a second old unless the fleet is large. */
        this.snapshot = this.fleet.update(now());
        /** The manager that listens for heartbeats, if the command listens at all. */
        this.manager = listens ? this.#follow({ keyFile, name, port }) : undefined;
        this.manager?.on('add', server => this.#announced(server));
        this.manager?.on('update', server => this.#announced(server, true));
        // Each entry gets its own manager. That shows which entries have an address, even if two
        // entries lead to the same broker.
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

    /**
     * Returns one snapshot, after all brokers are found and all queues are counted. This method is
     * for commands that print once.
     */
    static async inspect(/** @type {ObserverOptions} */ settings) {
        const observer = new Observer({ ...settings, isEager: true }).on('notice', console.error);

        await observer.discover(settings);
        return observer.settle();
    }

    /** Returns the broker at this address. The broker is polled from now on, announced or not. */
    add(/** @type {import('./connection.js').Endpoint} */ { host, port }) {
        const address = endpointOf({ host, port });
        const { login, usesTls } = this.#ownEntries.get(address) ?? {};
        const broker =
            this.fleet.brokers.get(address) ?? new ObservedBroker({ host, login, port, usesTls });

        this.fleet.brokers.set(broker.address, broker);
        return broker;
    }

    /**
     * Listens until each broker had the time for a heartbeat, and `expect` brokers are found, but
     * for at most `wait` seconds. With `wait` and no `expect`, listens for the whole time. A list
     * is complete once DNS has answered.
     *
     * @param {{ expect?: number, wait?: number }} limits
     */
    async discover({ wait, expect = wait && this.manager ? Infinity : 1 }) {
        const deadline =
            now() + 1000 * (wait ?? (this.manager ? DEFAULT_WAIT_SECONDS : DEFAULT_LOOKUP_SECONDS));
        // A round of slow heartbeats that starts late in the default wait may finish.
        const graceMs = () => (wait || !this.fleet.firstHeardAt ? 0 : this.#roundMs);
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
     * Returns a fresh snapshot, after a limited wait for each pending symptom to end or to become a
     * problem. Polling then stops, so that it doesn't compete with the checks of `doctor`.
     */
    async settle() {
        await this.count();
        for (
            const end = now() + Math.max(OVERDUE_MS, this.#roundMs + CONFIRM_MS) + 2 * POLL_MS;
            this.snapshot.hasPending && now() < end;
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
     * Returns the key of a queue. If no such queue was seen, returns all keys that the name could
     * mean.
     *
     * @param {string} name - a key, or a name under our prefix or under the prefix of
     *     `@imqueue/job`
     */
    keysOf(name) {
        const { prefix } = this.#settings;
        const exact = [...(name.includes(':') ? [name] : []), `${prefix}:${name}`];
        const known = exact.find(key => this.fleet.queues.includes(key));

        return known ? [known] : [...exact, `${prefix}-job:${name}`];
    }

    /**
     * Asks all brokers now how many messages of a queue wait, are due or are leased. Needs no scan.
     *
     * @param {string} name
     * @returns {Promise<number>} rejects, and says why, if a part of the sum is unknown
     */
    async countWork(name) {
        const { prefix } = this.#settings;
        const candidates = this.keysOf(name);
        // Anyone can ask, so a key outside our prefixes is only read once we know that it's a queue.
        const keys = candidates.filter(
            key =>
                [`${prefix}:`, `${prefix}-job:`].some(start => key.startsWith(start)) ||
                this.fleet.queues.includes(key),
        );

        if (keys.length < candidates.length && this.snapshot.unknown.length > 0) {
            throw new Error(this.snapshot.unknown[0]);
        }

        // The first poll of a broker tells whether its address is only a second address of a known
        // broker.
        await Promise.all(
            [...this.#polls].map(([{ reading }, { running }]) =>
                reading.pingMs || reading.fault ? undefined : running,
            ),
        );
        const brokers = distinct([...this.#polls.keys()].filter(({ state }) => state !== 'lost'));
        const live = [...this.#polls].filter(([broker]) => brokers.includes(broker));

        if (live.length === 0 || !this.fleet.isDiscovered(now())) {
            throw new Error(this.fleet.awaited);
        }
        // Each request has its own turns, so that a broker that hangs can't hold up the polls.
        const turns = new Turns(BROKERS_AT_ONCE.request);
        const counts = live.map(([{ address }, { poller }]) =>
            turns
                .take(() => poller.countWork(keys))
                .catch(error => {
                    throw new Error(`${address} ${error.message}`);
                }),
        );
        // Wait even if one broker fails, or callers couldn't limit how many counts are running.
        await Promise.allSettled(counts);
        return (await Promise.all(counts)).reduce((sum, count) => sum + count);
    }

    /** How long a round of heartbeats can delay us. The limit is for forged intervals. */
    get #roundMs() {
        return Math.min(this.fleet.interval, SLOW_INTERVAL_MS);
    }

    /** Starts a manager, and follows its removals. */
    #follow(
        /** @type {Partial<import('../../../index.js').RustUDPClusterManagerOptions>} */ options,
    ) {
        const notice = (/** @type {string} */ line) =>
            this.emit('notice', printable(line.replace(/^\w+: /, '')));
        const logger = { info() {}, warn: notice, error: notice };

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

    /** At the limit, forgets the oldest lost broker, because the others may still hold messages. */
    #depart(/** @type {ObservedBroker} */ broker) {
        if (this.#departed.add(broker).size > MAX_DEPARTED) {
            const all = [...this.#departed];
            const oldest = all.find(({ reading }) => !reading.pingMs) ?? all[0];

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

        // A listed broker has no heartbeats, and so no interval.
        if (server.timeout > 0) {
            this.fleet.firstHeardAt ??= now();
        }
        broker.announced(server, now());
        this.#departed.delete(broker);
        this.#report(broker, isRestart && !broker.isContested);
        // In a flood of heartbeats, only the brokers that last until the next tick get a connection.
        if (this.#polls.size < MAX_DEPARTED) {
            this.#poll(broker);
        }
    }

    /** Returns a snapshot from polls that start after this call. */
    async #recount() {
        // While we waited for a slow broker, the timer may have started polls that do not know the
        // queues of that broker.
        await Promise.all([...this.#polls.values()].map(({ running }) => running));
        await this.#refresh();
        this.snapshot = this.fleet.update(now());
        return this.snapshot;
    }

    /** Takes a snapshot, and starts the next polls. */
    #refresh(takesSnapshot = true) {
        if (takesSnapshot) {
            const start = now();

            this.snapshot = this.fleet.update(start);
            this.#nextSnapshotAt = start + (now() - start) / SNAPSHOT_SHARE;
        }
        for (const [broker, { poller, running }] of this.#polls) {
            if (
                !running &&
                (broker.isExpelled || this.fleet.brokers.get(broker.address) !== broker)
            ) {
                poller.close();
                this.#polls.delete(broker);
            }
        }
        const brokers = [...this.fleet.brokers.values()].filter(({ isExpelled }) => !isExpelled);
        return Promise.all(brokers.map(broker => this.#poll(broker)));
    }

    /**
     * Polls a broker, unless its previous poll still runs. A broker that hangs delays no other
     * broker.
     */
    #poll(/** @type {ObservedBroker} */ broker) {
        const poll = this.#polls.get(broker) ?? {
            poller: new BrokerPoller(broker.endpoint, this.#settings, {
                brokers: this.fleet.brokers,
                turns: this.#turns,
            }),
        };
        const mayConnect = !broker.removed || broker.removed === 'unheard';

        this.#polls.set(broker, poll);
        poll.running ??= poll.poller.poll(this.fleet.queues, mayConnect).then(reading => {
            poll.running = undefined;
            broker.polled(reading, now());
            this.#report(broker);
        });
        return poll.running;
    }

    #report(/** @type {ObservedBroker} */ broker, isRestart = false) {
        const { address, fault, name, state } = broker.view();
        const status = fault ? `${state}: ${fault.message}` : state;

        if (isRestart || status !== this.#reported.get(broker)) {
            const text = isRestart ? 'announced with a new id' : status;
            this.#reported.set(broker, status);
            this.emit('change', {
                at: new Date().toISOString(),
                address,
                name,
                state,
                fault,
                text,
            });
        }
    }
}

exports.Observer = Observer;
