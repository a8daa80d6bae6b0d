'use strict';

const { once } = require('node:events');
const { connect, createServer } = require('node:net');
const { setTimeout: sleep } = require('node:timers/promises');

/** The network between services and a broker, with the faults that loopback does not have. */
class TcpProxy {
    #links = new Set();
    #server = createServer({ noDelay: true }, client => this.#accept(client));
    #target;
    /** Added to each reply, in ms. */
    latency = 0;
    /** The most bytes a second that each connection carries to the broker. */
    uplink = Infinity;
    /** The most bytes a second that each connection carries from the broker. */
    downlink = Infinity;
    /** What is sent to the broker arrives in pieces of this size, 10 ms apart. */
    pieceBytes = Infinity;
    isPartitioned = false;

    /** Takes the broker, and where to listen. */
    static async start(broker, place = { host: '127.0.0.1', port: 0 }) {
        const proxy = new TcpProxy();

        proxy.moveTo(broker);
        await once(proxy.#server.listen(place), 'listening');
        proxy.port = proxy.#server.address().port;
        return proxy;
    }

    /** Nothing gets through, and nothing is closed. */
    partition() {
        this.isPartitioned = true;
    }

    /** Ends a partition. As with TCP, what was sent meanwhile arrives now. */
    heal() {
        this.isPartitioned = false;
        this.#links.forEach(link => link.held.splice(0).forEach(deliver => deliver()));
    }

    /** The host has rebooted. Old connections are half-open: they are reset when they are used. */
    reboot() {
        this.isPartitioned = false;
        for (const link of this.#links) {
            link.isHalfOpen = true;
            link.server.destroy();
        }
    }

    /** The present connections whose names have this part carry nothing any more, not even their end. */
    blackhole(part) {
        this.#named(part).forEach(link => (link.isBlackhole = true));
    }

    /** Resets the connections whose names have this part. What is on its way is lost. */
    reset(part) {
        this.#named(part).forEach(({ client }) => client.resetAndDestroy());
    }

    /** On the present connections whose names have this part, whatever is sent from now on gets one error reply. */
    refuse(part, error) {
        this.#named(part).forEach(link => (link.refusal = `-${error}\r\n`));
    }

    /** New connections lead to this broker. The present ones stay where they are. */
    moveTo({ host, port }) {
        this.#target = { host, noDelay: true, port };
    }

    #named(part) {
        return [...this.#links].filter(link => link.greeting?.includes(part));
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
            link.greeting ??= data.toString();
            if (link.refusal) {
                client.write(link.refusal);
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
