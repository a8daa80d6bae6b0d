'use strict';

const { once } = require('node:events');
const { connect, createServer } = require('node:net');
const { setTimeout: sleep } = require('node:timers/promises');

/**
 * A proxy in front of a broker that injects the network faults you can't get on loopback.
 *
 * Methods that take a `part` only affect open connections whose client name contains it.
 */
class TcpProxy {
    /** The fault that `breakOn()` has set up, until it happens. */
    #break;
    #links = new Set();
    #server = createServer({ noDelay: true }, client => this.#accept(client));
    #target;
    /** Delay added to each reply, in ms. */
    latency = 0;
    /** Bandwidth limit to the broker, in bytes per second per connection. */
    uplink = Infinity;
    /** Bandwidth limit from the broker, in bytes per second per connection. */
    downlink = Infinity;
    /** A `SharedLink` that limits the bandwidth from the broker, together with other proxies. */
    sharedDownlink;
    /** Splits data sent to the broker into chunks of this size, 10 ms apart. */
    pieceBytes = Infinity;
    isPartitioned = false;

    /** Starts a proxy for `broker`, by default on a free loopback port. */
    static async start(broker, address = { host: '127.0.0.1', port: 0 }) {
        const proxy = new TcpProxy();

        proxy.moveTo(broker);
        await once(proxy.#server.listen(address), 'listening');
        proxy.port = proxy.#server.address().port;
        return proxy;
    }

    /** Holds back all traffic without closing any connections. */
    partition() {
        this.isPartitioned = true;
    }

    /** Heals a partition. As with TCP, data sent in the meantime is delivered now. */
    heal() {
        this.isPartitioned = false;
        this.#links.forEach(link => link.held.splice(0).forEach(deliver => deliver()));
    }

    /** Simulates a host reboot. Existing connections go half-open, and reset on next use. */
    reboot() {
        this.isPartitioned = false;
        for (const link of this.#links) {
            link.isHalfOpen = true;
            link.server.destroy();
        }
    }

    /** Silently drops everything on matching connections, including a close from either side. */
    blackhole(part) {
        this.#named(part).forEach(link => (link.isBlackhole = true));
    }

    /** Resets matching connections, losing any data in flight. */
    reset(part) {
        this.#named(part).forEach(({ client }) => client.resetAndDestroy());
    }

    /** Answers each chunk sent on matching connections with one error, instead of forwarding it. */
    reject(part, error) {
        this.#named(part).forEach(link => (link.rejection = `-${error}\r\n`));
    }

    /** Stops reading from matching connections, so their senders' buffers fill. Returns the undo. */
    stall(part) {
        const clients = this.#named(part).map(({ client }) => client.pause());

        return () => clients.forEach(client => client.resume());
    }

    /**
     * Resets the next connection that sends `text`, and resolves once it has. With `isDelivered`,
     * the broker still gets that chunk, and only the reply is lost.
     */
    breakOn(text, { isDelivered }) {
        return new Promise(resolve => (this.#break = { isDelivered, resolve, text }));
    }

    /** Sends new connections to another broker, leaving existing ones alone. */
    moveTo({ host, port }) {
        this.#target = { host, noDelay: true, port };
    }

    #named(part) {
        return [...this.#links].filter(link => link.handshake?.includes(part));
    }

    close() {
        this.#server.close();
        this.#links.forEach(({ client, server }) => [client, server].map(one => one.destroy()));
    }

    #forward(link, data) {
        if (this.pieceBytes === Infinity) {
            link.server.write(data);
            return;
        }
        link.forwarded = Promise.resolve(link.forwarded).then(async () => {
            for (let start = 0; start < data.length; start += this.pieceBytes) {
                link.server.write(data.subarray(start, start + this.pieceBytes));
                await sleep(10);
            }
        });
    }

    #breakLink(link, data) {
        const { isDelivered, resolve } = this.#break;
        const reset = () => {
            link.client.resetAndDestroy();
            resolve();
        };

        this.#break = undefined;
        link.isBlackhole = true;
        if (isDelivered) {
            link.server.once('close', reset).end(data);
        } else {
            link.server.destroy();
            reset();
        }
    }

    #accept(client) {
        const server = connect(this.#target);
        const link = { client, held: [], isHalfOpen: false, server };
        const pass = deliver =>
            link.isBlackhole || (this.isPartitioned ? link.held.push(deliver) : deliver());
        const reply = deliver => {
            if (!link.isHalfOpen) {
                pass(() => (this.latency > 0 ? setTimeout(deliver, this.latency) : deliver()));
            }
        };

        this.#links.add(link);
        client.on('data', data => {
            link.handshake ??= data.toString();
            if (this.#break && data.includes(this.#break.text)) {
                this.#breakLink(link, data);
                return;
            }
            if (link.rejection) {
                client.write(link.rejection);
                return;
            }
            pass(() => (link.isHalfOpen ? client.resetAndDestroy() : this.#forward(link, data)));
            if (this.uplink < Infinity) {
                client.pause();
                setTimeout(() => client.resume(), (1000 * data.length) / this.uplink);
            }
        });
        client.on('close', () => pass(() => this.#links.delete(link) && server.end()));
        server.on('data', data => {
            reply(() => client.write(data));
            this.sharedDownlink?.charge(server, data.length);
            if (this.downlink < Infinity) {
                server.pause();
                setTimeout(() => server.resume(), (1000 * data.length) / this.downlink);
            }
        });
        server.on('close', () => reply(() => client.end()));
        [client, server].forEach(socket => socket.on('error', () => {}));
    }
}

exports.TcpProxy = TcpProxy;
