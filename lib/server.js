// @ts-check
'use strict';

/** A broker as it was when native code reported it. It never changes: a restart makes a new one. */
class Server {
    /**
     * @param {string} id
     * @param {string} name
     * @param {string} host
     * @param {number} port
     * @param {number} timeout - between its heartbeats, in ms
     * @param {import('../index.js').ClusterTransport} [transport]
     */
    constructor(id, name, host, port, timeout, transport) {
        this.id = id;
        this.name = name;
        this.host = host;
        this.port = port;
        this.timeout = timeout;
        this.transport = transport;
        /** The name in its certificate. */
        this.serverName = host;
        /** From its URL in a list. @type {import('./broker-entry.js').Login | undefined} */
        this.login = undefined;
        /** Whether its URL in a list has the scheme `rediss`. */
        this.requiresTls = false;
        /** Identifies the broker through restarts, which change its id. */
        this.endpoint = endpointOf(this);
    }

    /**
     * What clusters and event listeners get: a new object each time, since they may keep and change
     * it.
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

/** Whether an address or a name leads each host to itself. */
function isLoopback(/** @type {string} */ host) {
    return /^(localhost\.?|(::ffff:)?127\..*|::1)$/i.test(host);
}

module.exports = { Server, endpointOf, isLoopback };
