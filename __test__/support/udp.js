'use strict';

const dgram = require('node:dgram');
const { once } = require('node:events');

const { silentLogger } = require('../../harness/helpers.js');
const { Announcer } = require('../../index.js');
const { freePort } = require('./ports.js');

/** Keeps test traffic on this machine. */
const LOOPBACK = '127.0.0.1';

/**
 * An announcer with this destination reaches every listener on this machine. Plain sockets can only
 * send to it on Linux, so use {@link announceToHost} in portable tests.
 */
const LOOPBACK_BROADCAST = '127.255.255.255';

/**
 * The multicast group that relays and announcers use to reach this host. Tests never send to it
 * directly.
 */
const LOOPBACK_GROUP = '239.255.63.1';

/** Builds a broker's datagram in the Redis module's format. */
function datagram({
    name = 'imq-broker',
    id = 'id-1',
    type = 'up',
    host = '10.0.0.1',
    port = 6379,
    interval = 1,
    transport,
} = {}) {
    const fields = [name, id, type, `${host}:${port}`];
    if (type === 'up') {
        fields.push(interval, ...(transport ? [transport] : []));
    }
    return fields.join('\t');
}

/** Sends one heartbeat to every local listener on a port. Works on all platforms. */
async function announceToHost(port, id) {
    const announcer = new Announcer({
        destinations: [`${LOOPBACK_BROADCAST}:${port}`],
        host: id,
        id,
        interval: 60,
        logger: silentLogger,
        port: 6379,
    });

    await announcer.start();
    announcer.abort();
}

/** Sends datagrams to a local port, in order. */
class Sender {
    #socket = dgram.createSocket('udp4').bind(0);
    #ready = once(this.#socket, 'listening').then(() => this.#socket.setBroadcast(true));

    constructor(port) {
        this.port = port;
    }

    /** Resolves once the kernel has accepted the datagram, so awaited sends arrive in order. */
    async send(content, host = LOOPBACK) {
        await this.#ready;
        await new Promise((resolve, reject) => {
            this.#socket.send(content, this.port, host, error => {
                return error ? reject(error) : resolve();
            });
        });
    }

    up(broker) {
        return this.send(datagram({ ...broker, type: 'up' }));
    }

    down(broker) {
        return this.send(datagram({ ...broker, type: 'down' }));
    }

    close() {
        this.#socket.close();
    }
}

/** Collects the datagrams sent to a local port. */
class Receiver {
    #socket = dgram.createSocket({ type: 'udp4', reuseAddr: true });
    #waiting = [];
    messages = [];

    constructor() {
        this.#socket.on('message', content => {
            this.messages.push(content.toString());
            this.#waiting = this.#waiting.filter(wait => !wait());
        });
    }

    /** Binds the socket, by default to any free port. */
    async bind(port = 0, address = LOOPBACK) {
        this.#socket.bind(port, address);
        await once(this.#socket, 'listening');
        this.port = this.#socket.address().port;
        return this;
    }

    /** Resolves with all messages once at least `count` have arrived. */
    received(count) {
        return new Promise(resolve => {
            const wait = () => this.messages.length >= count && (resolve(this.messages), true);
            if (!wait()) {
                this.#waiting.push(wait);
            }
        });
    }

    close() {
        this.#socket.close();
    }
}

module.exports = {
    LOOPBACK,
    LOOPBACK_BROADCAST,
    LOOPBACK_GROUP,
    Receiver,
    Sender,
    announceToHost,
    datagram,
    freePort,
};
