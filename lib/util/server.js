// @ts-check
'use strict';

// Describes a broker and its address. "Server" is core's word for a broker.

/**
 * A broker, as a heartbeat or an entry of the list describes it. The object does not change after
 * its setup: if the broker restarts, it gets a new `Server`.
 */
class Server {
    /**
     * @param {string} id
     * @param {string} name
     * @param {string} host
     * @param {number} port
     * @param {number} timeout - the interval of its heartbeats in ms, or 0 for a listed broker
     * @param {import('../../index.js').ClusterTransport} [transport] - whether it announces TLS
     */
    constructor(id, name, host, port, timeout, transport) {
        this.id = id;
        this.name = name;
        this.host = host;
        this.port = port;
        this.timeout = timeout;
        this.transport = transport;
        /** The name that the broker's TLS certificate must have. */
        this.serverName = host;
        /**
         * The login in the broker's URL, if the list has one.
         *
         * @type {import('../discovery/broker-entry.js').Login | undefined}
         */
        this.login = undefined;
        /** Whether its URL in a list has the scheme `rediss`. */
        this.requiresTls = false;
        /** `host:port`. This identifies the broker across restarts, which change its id. */
        this.endpoint = endpointOf(this);
    }

    /**
     * The broker as clusters and event listeners get it. The object is new each time, since a
     * cluster or a listener may keep and change that object.
     *
     * @param {'up' | 'down'} type - the type of the broker's last announcement
     */
    toRecord(type) {
        const { id, name, host, port, timeout, transport } = this;
        const record = { id, name, type, host, port, timeout };

        return transport === undefined ? record : { ...record, transport };
    }
}

/** `host:port`, with an IPv6 address in brackets. */
function endpointOf(/** @type {{ host: string, port: number }} */ { host, port }) {
    return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Whether an address or a name means "this host", so that other hosts cannot connect to it. */
function isLoopback(/** @type {string} */ host) {
    return /^(localhost\.?|(::ffff:)?127(\.\d+){1,3}|::1)$/i.test(host);
}

module.exports = { Server, endpointOf, isLoopback };
