'use strict';

// Describes a broker and its address. "Server" is core's word for a broker.

/** @import { ClusterTransport } from '../../index.js' */

/**
 * A broker, as described by a heartbeat or a list entry. Treat it as immutable once it's set up: a
 * broker that restarts gets a new `Server`.
 */
class Server {
    /**
     * @param {string} id
     * @param {string} name
     * @param {string} host
     * @param {number} port
     * @param {number} timeout - the heartbeat interval in ms, or 0 for a listed broker
     * @param {ClusterTransport} [transport] - whether it announces TLS
     */
    constructor(id, name, host, port, timeout, transport) {
        this.id = id;
        this.name = name;
        this.host = host;
        this.port = port;
        this.timeout = timeout;
        this.transport = transport;
        /** The name to verify the broker's TLS certificate against. */
        this.serverName = host;
        /**
         * The credentials from a listed broker's URL, if any.
         *
         * @type {import('../discovery/broker-entry.js').Credentials | undefined}
         */
        this.credentials = undefined;
        /** Whether the broker is listed with a `rediss://` URL. */
        this.requiresTls = false;
        /** `host:port`. Unlike `id`, this stays the same when the broker restarts. */
        this.endpoint = endpointOf(this);
    }

    /**
     * Describes the broker for clusters and event listeners. They're free to keep or modify the
     * result, so it's a new object every time.
     *
     * @param {'up' | 'down'} type - the type of the broker's last announcement
     * @returns {Pick<Server, 'id' | 'name' | 'host' | 'port' | 'timeout'> &
     *     { type: 'up' | 'down', transport?: ClusterTransport }}
     */
    toRecord(type) {
        const { id, name, host, port, timeout, transport } = this;
        const record = { id, name, type, host, port, timeout };

        return transport === undefined ? record : { ...record, transport };
    }
}

/** Formats an address as `host:port`, with IPv6 in brackets. */
function endpointOf(/** @type {{ host: string, port: number }} */ { host, port }) {
    return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Whether a name or address is only reachable from this host. */
function isLoopback(/** @type {string} */ host) {
    return /^(localhost\.?|(::ffff:)?127(\.\d+){1,3}|::1)$/i.test(host);
}

exports.Server = Server;
exports.endpointOf = endpointOf;
exports.isLoopback = isLoopback;
