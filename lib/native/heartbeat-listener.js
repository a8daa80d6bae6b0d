// @ts-check
'use strict';

const { AsyncResource } = require('node:async_hooks');

const { Server } = require('../server.js');

/** @typedef {Parameters<import('../../binding.js').Listener['takeEvents']>} EventHandlers */

/** After this number of changes, the event loop runs other code. */
const MAX_CHANGES = 256;

/**
 * One period of listening, from a manager's start to its `destroy`.
 *
 * After `close`, no callback runs.
 */
class HeartbeatListener {
    #bridge;
    /** @type {import('../../binding.js').Listener} */
    #native;
    #settings;
    #sink;
    /** @type {Map<string, Server>} */
    #known = new Map();
    /** Lines for the log. @type {Parameters<import('../logger.js').Report>[]} */
    #lines = [];
    #open = true;
    #isKeyRemoved = false;
    /**
     * Run callbacks in the async context of this manager. Otherwise they run in that of the first
     * one.
     */
    #context = new AsyncResource('RustUDPClusterManager', { requireManualDestroy: true });

    /**
     * @param {import('./bridge.js').NativeBridge} bridge
     * @param {ReturnType<typeof import('../options.js').readManagerOptions>['settings']} settings
     * @param {object} sink - gets the events; none of its functions may throw
     * @param {(endpoint: string) => void} sink.joined - a broker announces itself
     * @param {(endpoint: string, reason: import('../../index.js').RemovalReason) => void} sink.left - a broker left the fleet
     * @param {(endpoint: string) => void} sink.restarted - a broker announces itself under a new id
     * @param {() => void} sink.keyRemoved - a key was removed from the key file
     * @param {(event: string, ...args: unknown[]) => void} sink.notify - emits an event
     * @param {(level: import('../logger.js').Level, code: string, message: string) => void} sink.log - writes a line to the log
     * @throws {Error} when the native listener cannot be started
     */
    constructor(bridge, settings, sink) {
        this.#bridge = bridge;
        this.#settings = settings;
        this.#sink = sink;
        this.#native = bridge.add(
            this,
            (binding, native) => new binding.Listener(native, settings),
        );
    }

    /** The brokers that announce themselves, by endpoint. */
    get known() {
        return this.#known;
    }

    /** For a transport, which reads the times of heartbeats on its own thread. */
    get native() {
        return this.#native;
    }

    /** What the socket is bound to, or `undefined` while it is not. */
    get address() {
        const address = this.#native.address();
        return address === null ? undefined : { address, port: this.#settings.port };
    }

    /** The brokers, with the time and the sender of their last announcements. */
    servers() {
        /** @type {object[]} */
        const servers = [];
        this.#native.servers((id, name, host, port, transport, lastSeen, source) => {
            const identity = { id, name, host, port, transport: transport ?? undefined };
            servers.push({ ...identity, lastSeen, source });
        });
        return servers;
    }

    /** The native counters; a name with a dot in it is a counter within a group. */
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
        return stats;
    }

    /** Delivers changes, up to a limit, and returns whether there are more. */
    fetchEvents() {
        return (
            this.#open &&
            this.#context.runInAsyncScope(() => {
                const more = this.#native.takeEvents(MAX_CHANGES, this.#onChange, this.#onNotice);
                // Wait for the last change: it may be older than the removal of the key.
                if (!more && this.#isKeyRemoved) {
                    this.#isKeyRemoved = false;
                    this.#sink.keyRemoved();
                }
                // Log only after the clusters have the changes.
                this.#lines.splice(0).forEach(line => this.#sink.log(...line));
                return more;
            })
        );
    }

    /** @type {EventHandlers[1]} */
    #onChange = (kind, id, name, host, port, timeout, transport, detail) => {
        if (!this.#open) {
            return;
        }
        const server = new Server(
            id,
            name,
            host,
            port,
            timeout,
            /** @type {Server['transport']} */ (transport ?? undefined),
        );
        const { endpoint } = server;

        if (kind === 'remove') {
            this.#known.delete(endpoint);
            this.#sink.left(
                endpoint,
                /** @type {import('../../index.js').RemovalReason} */ (detail),
            );
            this.#notify('remove', server.toRecord(detail === 'leaving' ? 'down' : 'up'), detail);
            return;
        }
        this.#known.set(endpoint, server);
        if (kind === 'add') {
            this.#sink.joined(endpoint);
            this.#notify('add', server.toRecord('up'));
        } else {
            this.#sink.restarted(endpoint);
            this.#notify('update', server.toRecord('up'), detail);
        }
    };

    /** @type {EventHandlers[2]} */
    #onNotice = (level, code, message) => {
        if (!this.#open) {
            return;
        }
        this.#lines.push([level, code, message]);
        this.#isKeyRemoved ||= code === 'keyRemoved';
        const address = code === 'listening' ? this.address : undefined;
        if (address) {
            this.#notify('listening', address);
        }
    };

    close() {
        if (this.#open) {
            this.#open = false;
            this.#native.close();
            this.#bridge.remove(this);
            this.#context.emitDestroy();
        }
    }

    /** A cluster's callback may have closed this listener meanwhile. */
    #notify(/** @type {string} */ event, /** @type {unknown[]} */ ...args) {
        if (this.#open) {
            this.#sink.notify(event, ...args);
        }
    }
}

exports.HeartbeatListener = HeartbeatListener;
