'use strict';

const { mkdtempSync, rmSync } = require('node:fs');
const { join } = require('node:path');
const { tmpdir } = require('node:os');

const { Lan } = require('../__test__/helpers/lan');
const { Peer } = require('./support/peer');
const { freeUdpPort } = require('../testing/ports');
const { now } = require('./support/clock');

/** How long a Redis still runs after its `down`, so that services read its last messages. */
const DRAIN_MS = 500;

const REDIS_PORT = 6379;

/**
 * A fleet of brokers with a service and a client, each in its own process. They use the loopback
 * interface. With the setting `module`, each process gets its own host, a network namespace.
 */
class Fleet {
    #closed = false;
    #directory = mkdtempSync(join(tmpdir(), 'imqueue-udp-cluster-'));
    #hosts = 0;
    #lan;
    #peers = [];
    #settings;

    udpPort;

    /** By name. */
    brokers = new Map();
    client;
    service;

    /**
     * @param {object} settings
     * @param {number} settings.interval - between two announcements of a broker, in seconds
     * @param {number} settings.aliveTimeoutCorrection - see `RustUDPClusterManager`
     * @param {string} [settings.module] - the module that brokers load to announce themselves
     * @param {string} [settings.sidecar] - the program that announces brokers from beside them
     */
    constructor(settings) {
        this.#settings = settings;
    }

    /** Starts the service and the client, which find no broker yet. */
    async start() {
        const { aliveTimeoutCorrection, module } = this.#settings;

        if (module) {
            this.#lan = new Lan(0);
        }
        this.udpPort = await freeUdpPort();
        const settings = {
            manager: { port: this.udpPort, aliveTimeoutCorrection },
        };
        this.service = this.#launch('service.js', settings, this.#addHost());
        this.client = this.#launch('client.js', settings, this.#addHost());
        await Promise.all(this.members.map(member => member.ask('start')));
    }

    /** The processes that have to find the brokers. */
    get members() {
        return [this.client, this.service];
    }

    /** Starts a broker on this port, or on a free one, and announces it. */
    async addBroker(name, port) {
        const { interval, module, sidecar } = this.#settings;
        const host = this.#addHost();
        const peer = this.#launch(
            'broker.js',
            {
                dir: join(this.#directory, name),
                host: host.address,
                interval,
                module,
                port: port ?? host.port,
                sidecar,
                udpPort: this.udpPort,
            },
            host,
        );
        const broker = new Broker(name, host.address, peer);

        await broker.start();
        await broker.announce();
        this.brokers.set(name, broker);
        return broker;
    }

    /** Moves the messages of a broker to others, and stops it. Returns the output of this. */
    async drainBroker(broker) {
        const output = await broker.drain();

        await broker.stop();
        await broker.close();
        this.brokers.delete(broker.name);
        return output;
    }

    /** What each member reports when it adds a broker. */
    added(broker) {
        return this.reported('add', broker, broker.startedAt);
    }

    /** What each member reports when it removes a broker that announced `down`. */
    removed(broker) {
        return this.reported('remove', broker, broker.downAt);
    }

    /** The first report of each member about a broker, at the time `since` or later. */
    reported(event, { address }, since = 0) {
        const fits = ({ broker, at }) => broker === address && at >= since;

        return Promise.all(this.members.map(member => member.reported(event, fits)));
    }

    /** Destroys the client and the service, as a program does before it ends. */
    async destroy() {
        await Promise.all(this.members.map(member => member.ask('destroy')));
    }

    /**
     * Stops all brokers, and waits until the members end by themselves. With a broker, they would
     * not end: @imqueue/core waits for messages even after `destroy()`.
     *
     * @returns {Promise<{ code: number | null, signal: string | null }[]>} how the members ended
     */
    async dissolve() {
        const exits = Promise.all(this.members.map(member => member.retire()));
        const living = [...this.brokers.values()].filter(broker => broker.alive);

        await Promise.all(living.map(broker => broker.stop()));
        return exits;
    }

    /** Ends all processes, and fails if the client or the service ends with an error. */
    async end() {
        await this.destroy();
        const [client, service] = await this.dissolve();

        if (client.code !== 0 || service.code !== 0) {
            throw new Error(`client and service ended with ${client.code} and ${service.code}`);
        }
    }

    /** Kills all processes that still run, and removes all files. */
    async close() {
        this.#closed = true;
        await Promise.all(this.#peers.map(peer => peer.close()));
        await this.#lan?.close();
        rmSync(this.#directory, { recursive: true, force: true });
    }

    /** Makes the host for the next process, or returns this host. */
    #addHost() {
        if (this.#closed) {
            throw new Error('the fleet is closed');
        }
        if (!this.#lan) {
            return { address: '127.0.0.1' };
        }
        const number = ++this.#hosts;

        this.#lan.addHost(number);
        this.#lan.plug(number, 0);
        return {
            address: `10.77.0.${number}`,
            port: REDIS_PORT,
            within: this.#lan.within(number),
        };
    }

    #launch(file, settings, { within }) {
        // Clients of @imqueue/rpc leave their process id in the directory for temporary files.
        const env = { TMPDIR: this.#directory };
        const peer = new Peer(join(__dirname, file), settings, env, within);

        this.#peers.push(peer);
        return peer;
    }
}

/** One broker: the process that runs a redis-server and its announcer. */
class Broker {
    #peer;

    alive = true;
    leaving = false;

    constructor(name, host, peer) {
        this.name = name;
        this.host = host;
        this.#peer = peer;
    }

    get address() {
        return `${this.host}:${this.port}`;
    }

    /** Resolves once its Redis accepts connections. */
    async start() {
        const { at, port } = await this.#peer.ask('start');

        this.startedAt = at;
        this.port = port;
    }

    /** Resolves when it is announced for the first time, with a new id. */
    async announce() {
        const { at, id } = await this.#peer.ask('announce');

        this.announcedAt = at;
        this.id = id;
    }

    /** Announces `down`. Its Redis still runs. */
    async sayDown() {
        this.downAt = (await this.#peer.ask('sayDown')).at;
    }

    /** How many commands its Redis gets in a second. */
    load() {
        return this.#peer.ask('load');
    }

    /** Moves its messages to other brokers. Its Redis still runs. */
    drain() {
        this.leaving = true;
        return this.#peer.ask('drain');
    }

    /** Ends its process, and with it Redis. */
    close() {
        return this.#peer.close();
    }

    /** Stops its Redis. */
    async stop() {
        await this.#peer.ask('stop');
    }

    /** Kills its Redis and its announcer, without a `down`. Returns the time. */
    async crash() {
        const at = now();

        this.alive = false;
        // There is no answer, since the process dies.
        this.#peer.ask('crash').catch(() => {});
        await this.#peer.exited;
        return at;
    }
}

module.exports = { DRAIN_MS, Fleet };
