// @ts-check
'use strict';

const { BrokerList } = require('./broker-list.js');
const { debug } = require('../util/debug.js');
const { HeartbeatListener } = require('../native/heartbeat-listener.js');
const { isLoopback } = require('../util/server.js');
const { after, now, sleep } = require('../util/time.js');

/** A round of discovery lasts for the longest known heartbeat interval, within these bounds. */
const MIN_ROUND_MS = 1000;
const MAX_ROUND_MS = 10_000;
/** How long a round waits for the first DNS lookup. */
const LOOKUP_WAIT_MS = 5000;
/** Allows for opening the port, and for a heartbeat that is slightly late. */
const ROUND_MARGIN_MS = 200;
const SETTLE_POLL_MS = 10;

/** The counters of a manager that opens no UDP port. */
const NO_DATAGRAMS = {
    ...zeros(
        'added datagrams downs kernelDrops lapsed receiveErrors relayEchoes relayErrors relayed removed updated ups',
    ),
    ignored: zeros('fleetFull late name otherAddress'),
    rejected: zeros('address fields id interval kind name'),
    rejectedFrom: undefined,
    unauthenticated: zeros('badSignature clockSkew replay unknownKey unsigned'),
};

/**
 * Knows which brokers a manager has, from its start until its `destroy()`. Brokers come from two
 * sources: UDP heartbeats, and the option `brokers`. If both have the same endpoint, connections
 * use the list's entry, and `servers()` shows the record of the heartbeat.
 */
class Discovery {
    /**
     * How many brokers the list has added and removed. The native listener counts its own brokers.
     */
    #listChanges = { added: 0, removed: 0 };
    /** @type {BrokerList | undefined} */
    #list;
    #cancelRoundTimer = () => {};
    #hasHeardAll = true;
    #startedAt = now();
    /** @type {HeartbeatListener | undefined} */
    heartbeats;

    /**
     * @param {import('../native/bridge.js').NativeBridge} bridge
     * @param {ReturnType<typeof import('../options.js').readManagerOptions>['settings']} settings
     * @param {import('../util/logger.js').ThrottledLogger} logger
     * @param {Omit<ConstructorParameters<typeof HeartbeatListener>[2], 'log'>} sink
     * @throws {Error} if the addon cannot be loaded, or cannot listen
     */
    constructor(bridge, settings, logger, sink) {
        if (settings.listens) {
            this.heartbeats = new HeartbeatListener(bridge, settings, {
                ...sink,
                // A listed broker stays if its heartbeats stop. But it can still announce that it
                // leaves.
                left: (endpoint, reason) =>
                    (reason === 'leaving' || !this.#list?.known.has(endpoint)) &&
                    sink.left(endpoint, reason),
                log: (...line) => logger.write(...line),
            });
            this.#hasHeardAll = false;
            this.#endRoundAfter(MIN_ROUND_MS + ROUND_MARGIN_MS);
        } else {
            // A missing addon has to fail now, and not when the first queue starts.
            bridge.load();
        }
        if (settings.brokers) {
            this.#list = new BrokerList(settings.brokers, logger, {
                joined: server => {
                    debug('broker %s: added from list entry %s', server.endpoint, server.name);
                    this.#listChanges.added += 1;
                    sink.joined(server.endpoint);
                    sink.notify('add', server.toRecord('up'));
                },
                left: server => {
                    debug(
                        'broker %s: removed from list entry %s because its address is no ' +
                            'longer in DNS',
                        server.endpoint,
                        server.name,
                    );
                    this.#listChanges.removed += 1;
                    if (!this.get(server.endpoint)) {
                        sink.left(server.endpoint, 'unlisted');
                        sink.notify('remove', server.toRecord('up'), 'unlisted');
                    }
                },
            });
        }
    }

    get hasList() {
        return this.#list !== undefined;
    }

    /** Whether the first round of discovery is over. Until then, we may know only part of the fleet. */
    get isSettled() {
        const awaitsDns = this.#list?.awaitsFirstLookup && now() - this.#startedAt < LOOKUP_WAIT_MS;

        return this.#hasHeardAll && !awaitsDns;
    }

    /** Resolves when `isSettled` is true. */
    async settled() {
        while (!this.isSettled) {
            await sleep(SETTLE_POLL_MS, { ref: true });
        }
    }

    /** Calls a function once `isSettled` is true. Unlike `settled()`, this lets the process exit. */
    async onSettled(/** @type {() => void} */ callback) {
        while (!this.isSettled) {
            await sleep(SETTLE_POLL_MS);
        }
        callback();
    }

    /** Uses a timer rather than the clock, so that a blocked event loop sees its heartbeats first. */
    #endRoundAfter(/** @type {number} */ ms) {
        this.#cancelRoundTimer = after(Math.max(this.#startedAt + ms - now(), 0), () => {
            const needed = Math.min(this.#longestInterval(ms), MAX_ROUND_MS) + ROUND_MARGIN_MS;

            if (needed > ms) {
                this.#endRoundAfter(needed);
            } else {
                this.#hasHeardAll = true;
            }
        });
    }

    /** Until the first heartbeat, all we know is that the interval is longer than we've waited. */
    #longestInterval(/** @type {number} */ waitedMs) {
        return this.isEmpty && !this.hasList
            ? waitedMs
            : this.all().reduce((longest, { timeout }) => Math.max(longest, timeout), 0);
    }

    get isEmpty() {
        return !this.#list?.known.size && !this.heartbeats?.known.size;
    }

    /**
     * The failed DNS lookups as one text, which can explain a lack of brokers. Empty if none has
     * failed.
     */
    get lookupErrors() {
        return [...(this.#list?.errors.values() ?? [])].join('; ');
    }

    /** The broker at `host:port`, or `undefined`. */
    get(/** @type {string} */ endpoint) {
        return this.#list?.known.get(endpoint) ?? this.heartbeats?.known.get(endpoint);
    }

    /** Whether only heartbeats vouch for this broker, and it's on another host. */
    isRemoteAndUnlisted(/** @type {string} */ endpoint) {
        const server = this.heartbeats?.known.get(endpoint);

        return server !== undefined && !isLoopback(server.host) && !this.#list?.known.has(endpoint);
    }

    /** The brokers of both sources, one for each endpoint. */
    all() {
        return [
            ...new Map([...(this.heartbeats?.known ?? []), ...(this.#list?.known ?? [])]).values(),
        ];
    }

    /**
     * The native listener that receives the heartbeats of a broker. `undefined` for a listed
     * broker, which does not depend on heartbeats.
     */
    listenerOf(/** @type {string} */ endpoint) {
        return this.#list?.known.has(endpoint) ? undefined : this.heartbeats?.native;
    }

    /** The value of `manager.servers`. */
    servers() {
        const listed = this.#list?.servers().filter(({ id }) => !this.heartbeats?.known.has(id));

        return [...(this.heartbeats?.servers() ?? []), ...(listed ?? [])];
    }

    stats() {
        const stats = this.heartbeats?.stats() ?? structuredClone(NO_DATAGRAMS);
        const { added = 0, removed = 0 } = /** @type {Record<string, any>} */ (stats);

        return {
            ...stats,
            added: added + this.#listChanges.added,
            removed: removed + this.#listChanges.removed,
        };
    }

    close() {
        this.#cancelRoundTimer();
        this.#hasHeardAll = true;
        this.heartbeats?.close();
        this.#list?.close();
    }
}

/** An object with the value 0 for each of the names, which are separated by spaces. */
function zeros(/** @type {string} */ names) {
    return Object.fromEntries(names.split(' ').map(name => [name, 0]));
}

exports.Discovery = Discovery;
