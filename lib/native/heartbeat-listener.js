'use strict';

const { debug } = require('../util/debug.js');
const { DeferredNotifications } = require('./deferred-notifications.js');
const { Server } = require('../util/server.js');
const { inEmptyContext } = require('../util/user-code.js');

/** @import { DiscoveryCounters, DiscoveryEvents } from '../discovery/index.js' */
/** @import { RemovalReason } from '../../index.js' */
/** @typedef {import('./types.js').EmitArguments<DiscoveryEvents>} DiscoveryEvent */
/** @typedef {Parameters<import('../../binding.js').Listener['takeNotifications']>} Callbacks */

/** The maximum number of changes per turn, so that a flood can't block the event loop. */
const MAX_CHANGES = 256;

/**
 * Wraps the native listener that receives brokers' UDP heartbeats. Only changes reach JavaScript: a
 * broker joining, restarting or leaving.
 *
 * No callbacks run after `close()`.
 */
class HeartbeatListener {
    #bridge;
    #notifications = new DeferredNotifications();
    /** @type {import('../../binding.js').Listener} */
    #native;
    #settings;
    #sink;
    /** @type {Map<string, Server>} */
    #known = new Map();
    /**
     * Log records to write at the end of `fetchNotifications`.
     *
     * @type {Parameters<import('../util/logger.js').Report>[]}
     */
    #logRecords = [];
    #isOpen = true;
    #isKeyRemoved = false;

    /**
     * @param {import('./bridge.js').NativeBridge} bridge
     * @param {import('../options.js').Settings} settings
     * @param {object} sink - callbacks, which must not throw
     * @param {(endpoint: string) => void} sink.joined - a new broker announced itself
     * @param {(endpoint: string, reason: RemovalReason) => void} sink.left
     *     - a broker left the fleet
     * @param {(endpoint: string) => void} sink.restarted - a known broker announced a new ID
     * @param {() => void} sink.keyRemoved - a key was removed from the key file
     * @param {(...event: DiscoveryEvent) => void} sink.emit - emits a manager event
     * @param {import('../util/logger.js').Report} sink.log - writes a line to the log
     * @throws {Error} if the native listener can't be started
     */
    constructor(bridge, settings, sink) {
        this.#bridge = bridge;
        this.#settings = settings;
        this.#sink = sink;
        this.#native = bridge.add(
            this,
            (binding, environment) => new binding.Listener(environment, settings),
        );
    }

    /** The announced brokers, by endpoint. */
    get known() {
        return this.#known;
    }

    /** Exposed so that transports can read heartbeat times directly from their own threads. */
    get native() {
        return this.#native;
    }

    /** The UDP socket's address and port, or `undefined` if it isn't bound. */
    get address() {
        const address = this.#native.address();
        return address === null ? undefined : { address, port: this.#settings.port };
    }

    /** Lists the brokers, including when and from where each was last announced. */
    servers() {
        /**
         * @type {(Pick<Server, 'id' | 'name' | 'host' | 'port' | 'transport'> &
         *     { lastSeen: number, source: string })[]}
         */
        const servers = [];
        this.#native.servers((id, name, host, port, transport, lastSeen, source) => {
            const identity = { id, name, host, port, transport: toTransport(transport) };
            servers.push({ ...identity, lastSeen, source });
        });
        return servers;
    }

    /** Collects the native counters, nesting names like `rejected.id` under their group. */
    stats() {
        /** @type {Record<string, any>} */
        const stats = { rejectedFrom: this.#native.rejectedFrom() ?? undefined };
        this.#native.stats((name, value) => {
            const [group, counter] = name.split('.');
            if (counter === undefined) {
                stats[name] = value;
            } else {
                (stats[group] ??= {})[counter] = value;
            }
        });
        // The names come from Rust, so only __test__/redis/stats.spec.js can verify this cast.
        return /** @type {DiscoveryCounters} */ (stats);
    }

    /** Delivers up to `MAX_CHANGES` changes, and returns whether more are waiting. */
    fetchNotifications() {
        const onChange = this.#notifications.defer(this.#onChange);
        const onLog = this.#notifications.defer(this.#onLog);
        let hasMore = true;

        // Take one change at a time, so that `servers()` never gets ahead of the manager's events.
        for (let count = 0; this.#isOpen && hasMore && count < MAX_CHANGES; count += 1) {
            hasMore = this.#native.takeNotifications(onChange, onLog);
            inEmptyContext(() => this.#notifications.deliver());
        }
        // Report a removed key last, since the pending changes may predate it.
        if (!hasMore && this.#isKeyRemoved) {
            this.#isKeyRemoved = false;
            inEmptyContext(() => this.#sink.keyRemoved());
        }
        // Update the clusters before logging.
        this.#logRecords.splice(0).forEach(record => this.#sink.log(...record));
        return this.#isOpen && hasMore;
    }

    /** @type {Callbacks[0]} */
    #onChange = (kind, id, name, host, port, timeout, transport, detail) => {
        if (!this.#isOpen) {
            return;
        }
        const server = new Server(id, name, host, port, timeout, toTransport(transport));
        const { endpoint } = server;

        // `detail` is the reason for a removal, or the previous ID for a restart.
        if (kind === 'remove') {
            const reason = /** @type {RemovalReason} */ (detail);

            debug('broker %s: removed from the announced brokers, reason: %s', endpoint, reason);
            this.#known.delete(endpoint);
            this.#sink.left(endpoint, reason);
            this.#emit('remove', server.toRecord(reason === 'leaving' ? 'down' : 'up'), reason);
            return;
        }
        this.#known.set(endpoint, server);
        if (kind === 'add') {
            debug('broker %s: added from a heartbeat with name %s and id %s', endpoint, name, id);
            this.#sink.joined(endpoint);
            this.#emit('add', server.toRecord('up'));
        } else {
            debug('broker %s: restarted with id %s (was %s)', endpoint, id, detail);
            this.#sink.restarted(endpoint);
            this.#emit('update', server.toRecord('up'), /** @type {string} */ (detail));
        }
    };

    /** @type {Callbacks[1]} */
    #onLog = (level, code, message) => {
        if (!this.#isOpen) {
            return;
        }
        this.#logRecords.push([level, code, message]);
        this.#isKeyRemoved ||= code === 'keyRemoved';
        const address = code === 'listening' ? this.address : undefined;
        if (address) {
            this.#emit('listening', address);
        }
    };

    close() {
        if (this.#isOpen) {
            this.#isOpen = false;
            this.#native.close();
            this.#bridge.remove(this);
        }
    }

    /** Emits a manager event, unless a cluster's callback just closed this listener. */
    #emit(/** @type {DiscoveryEvent} */ ...event) {
        if (this.#isOpen) {
            this.#sink.emit(...event);
        }
    }
}

function toTransport(/** @type {string | null} */ transport) {
    return /** @type {Server['transport']} */ (transport ?? undefined);
}

exports.HeartbeatListener = HeartbeatListener;
