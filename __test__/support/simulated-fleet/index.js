'use strict';

// Brokers, heartbeats and DNS for a sandboxed CLI. Requiring this file starts one Redis for the
// spec. For real processes and sockets, use `scenarios` in ../cli.js.

const { hash } = require('node:crypto');
const { once } = require('node:events');
const http = require('node:http');
const net = require('node:net');
const { text } = require('node:stream/consumers');
const { Redis } = require('ioredis');

const { startFleet } = require('../../../lib/testing/index.js');
const { SandboxedCli } = require('./cli.js');
const { createFakeBinding } = require('../fake-binding.js');
const { SimulatedBroker, SimulatedClient } = require('./broker.js');
const { VirtualClock } = require('./clock.js');

const connections = [];
const servers = [];
let real;

beforeAll(async () => {
    // A high `hz` makes blocking pops time out promptly.
    const args = '--databases 500 --hz 100 --notify-keyspace-events Ex'.split(' ');

    real = await startFleet({ args, brokers: 0 });
    await real.add({ announce: false });
});
afterAll(() => {
    connections.forEach(redis => redis.disconnect());
    servers.forEach(server => server.close());
    return real.stop();
});

class SimulatedFleet {
    #announced = new Map();
    #httpPort;
    addon = createFakeBinding();
    brokers = [];
    clock = new VirtualClock();
    /** The addresses for each name. */
    dns = {};

    /** The addon's heartbeat listener, if the command has started one. */
    get listener() {
        return this.addon.listeners.at(-1);
    }

    /** Where `serve` really listens. */
    get url() {
        return `http://127.0.0.1:${this.#httpPort}`;
    }

    /** Starts a command, with the listed brokers in REDIS_CLUSTER. See `SandboxedCli`. */
    start(line, { env, modules, terminal } = {}) {
        const listed = this.brokers.filter(({ heartbeat, isListed = !heartbeat }) => isListed);

        this.cli = new SandboxedCli(line, {
            addon: this.addon,
            clock: this.clock,
            env: { REDIS_CLUSTER: listed.map(({ host }) => `${host}:1`).join(), ...env },
            modules: { ...this.#network(), ...modules },
            terminal,
        });
        if (this.listener) {
            this.listener.counters = { 'ignored.name': 0, 'unauthenticated.badSignature': 0 };
            this.listener.rejectedFrom = () => null;
            this.listener.servers = each =>
                this.#announced.forEach(({ host, id, name, port, source }) =>
                    each(id, name, host, port, null, 0, source),
                );
            this.brokers
                .filter(({ heartbeat }) => heartbeat)
                .forEach(broker => this.#sendHeartbeats(broker));
        }
        return this.cli;
    }

    /** Runs a command. `lines` is its output after the list of brokers. */
    async run(line, options) {
        const result = await this.start(line, options).finish();

        return {
            ...result,
            lines: result.stdout
                .replace(/^Brokers from.*\n/, '')
                .trimEnd()
                .split('\n'),
        };
    }

    /** Runs a command with `--json`, and adds the `exit` code to its output. */
    async json(line, options) {
        const { code, stdout } = await this.run(`${line} --json`, options);

        expect(stdout).toMatch(/^\P{Cc}+\n$/u);
        return { exit: code, ...JSON.parse(stdout) };
    }

    /** Starts `serve`, and gives it 4 seconds to find and count everything. */
    async serve(args = '', options) {
        this.start(`serve ${args}`, options);
        await this.clock.advance(4000);
    }

    async request(path, options) {
        const request = http.request({ host: '127.0.0.1', path, port: this.#httpPort, ...options });
        const [response] = await once(request.end(), 'response');

        return {
            body: await text(response),
            headers: response.headers,
            status: response.statusCode,
        };
    }

    async get(path) {
        return JSON.parse((await this.request(path)).body);
    }

    /** Resolves with the dashboard's data after some time. A change takes 2 seconds to show up. */
    async after(seconds) {
        await this.clock.advance(1000 * seconds);
        return this.get('/fleet.json');
    }

    /** Announces a broker. If it's already announced, this means that its ID has changed. */
    announce({ heartbeat, host }) {
        const server = {
            host,
            id: host,
            name: 'blue',
            port: 1,
            source: 'relay',
            timeout: 1000,
            ...heartbeat,
        };
        const kind = this.#announced.has(host) ? 'update' : 'add';

        this.#announced.set(host, server);
        this.listener.reports(kind, server).wake();
    }

    remove({ host }, reason) {
        const server = this.#announced.get(host);

        this.#announced.delete(host);
        this.listener.reports('remove', server, reason).wake();
    }

    async #sendHeartbeats(broker) {
        const { at = 0, endsWith } = broker.heartbeat;

        await this.clock.sleep(at);
        this.announce(broker);
        if (endsWith) {
            await this.clock.sleep(1500);
            this.remove(broker, endsWith);
        }
    }

    #network() {
        const find = name =>
            this.brokers.find(({ host }) => host === (this.dns[name]?.[0] ?? name));
        const lookup = async name =>
            this.dns[name]?.map(address => ({ address })) ?? Promise.reject(new Error('ENOTFOUND'));
        const connect = ({ host }) => {
            const socket = new net.Socket();
            const event =
                find(host)?.isDown === false ? ['connect'] : ['error', new Error('ECONNREFUSED')];

            process.nextTick(() => socket.emit(...event));
            return socket;
        };

        return {
            ioredis: {
                Redis: class extends SimulatedClient {
                    constructor(options) {
                        super(find(options.host), options);
                    }
                },
            },
            'node:dns': {
                lookup: (name, _, done) => lookup(name).then(all => done(null, all), done),
            },
            'node:dns/promises': { lookup },
            'node:http': {
                createServer: handler => this.#createServer(handler),
                maxHeaderSize: http.maxHeaderSize,
            },
            'node:net': { ...net, connect },
        };
    }

    /** The server claims to be at the requested address, but really uses a free loopback port. */
    #createServer(handler) {
        const server = http.createServer(handler);
        const listen = server.listen.bind(server);

        server.listen = ({ host = '::' }) => {
            listen(0, '127.0.0.1', () => {
                this.#httpPort = server.address().port;
                server.address = () => ({ address: this.dns[host]?.[0] ?? host });
            });
            this.clock.waitFor(once(server, 'listening'));
        };
        servers.push(server);
        return server;
    }
}

/**
 * Creates a fleet with one broker per argument, at a:1, b:1 and so on. Each argument can have any
 * of `SimulatedBroker`'s fields, and:
 *
 * - `data`: commands that create its keys, as arrays or space-separated strings
 * - `heartbeat`: announces it instead of listing it. `at` delays the first heartbeat, `timeout` is
 *   the interval, and `endsWith` is a reason to remove the broker 1.5 seconds later
 * - `host` and `isListed`: override the defaults
 */
async function simulate(...brokers) {
    const fleet = new SimulatedFleet();

    for (const [index, { data = [], ...fields }] of brokers.entries()) {
        const redis = new Redis(real.brokers[0].address, {
            db: connections.length,
            disableClientInfo: true,
            enableReadyCheck: false,
            retryStrategy: null,
        });

        connections.push(redis);
        fleet.brokers.push(
            new SimulatedBroker(redis, fleet.clock, { host: 'abcdefghij'[index], ...fields }),
        );
        await Promise.all(data.map(command => redis.call(...(command.split?.(' ') ?? command))));
    }
    return fleet;
}

/** A line of CLIENT LIST. By default, it's a healthy consumer of the queue Q. */
function client({
    channels = 0,
    cmd = 'brpop',
    host = 'x',
    idle,
    queue = 'Q',
    role = 'reader',
} = {}) {
    const state = idle === undefined ? 'idle=9 flags=b' : `idle=${idle} flags=N`;
    const printable = String(queue).replace(/[^!-~]/gu, '_');
    const exact = printable === String(queue) ? '' : `=${encodeURIComponent(`imq:${queue}`)}`;

    return `id=1 name=imq:${printable}:${role}${exact}:pid:1:host:${host} age=9 ${state} sub=${channels} cmd=${cmd}`;
}

/** A reply that never arrives. */
const hang = () => new Promise(() => {});
/** A command that adds `count` messages to a list. */
const push = (count, key = 'imq:Q') => ['LPUSH', key, ...Array(count).fill('x')];
/** Commands that add a dead letter for each error message. `undefined` makes one without a reason. */
const bury = (key, ...messages) =>
    messages.flatMap((message, id) => {
        const reason = JSON.stringify({ cause: 'error', error: { message } });
        const field = hash('sha1', String(id));

        return [
            ['LPUSH', `${key}:dead-letters`, id],
            ...(message ? [['HSET', `${key}:dead-letters:reasons`, field, reason]] : []),
        ];
    });
/** A command that runs another one `count` times. Its arguments are in Lua, and can use `i`. */
const repeat = (count, args) => ['EVAL', `for i = 1, ${count} do redis.call(${args}) end`, 0];
/** Puts a problem from the JSON output on one line. */
const summarize = ({ code, level, message, subject }) =>
    `${level} ${code}: ${subject ? `${subject} ` : ''}${message}`;

module.exports = { bury, client, hang, push, repeat, simulate, summarize };
