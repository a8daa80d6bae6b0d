'use strict';

const { fork, spawn } = require('node:child_process');
const { once } = require('node:events');
const { readFileSync, readdirSync, readlinkSync } = require('node:fs');

const { silentLogger } = require('../../../harness/helpers.js');
const { countCommand } = require('../../../harness/info.js');
const { Announcer, RustUDPClusterManager } = require('../../../index.js');
const imqueue = require('../../../harness/imqueue.js');
const { TcpProxy } = require('../../support/tcp-proxy.js');
const { sleep, waitFor } = require('../../../harness/wait.js');
const { Checks, show } = require('./checks.js');

/** How long after its last heartbeat a broker lapses. */
const LAPSE_MS = 1000;

/** Creates our manager, or core's for the control run. */
function createManager(kind, { logger = silentLogger, ...given }) {
    const options = { aliveTimeoutCorrection: LAPSE_MS - 100, ...given };

    return kind === 'ours'
        ? new RustUDPClusterManager({ ...options, logger })
        : new imqueue.core.UDPClusterManager(options);
}

/** Whether this process has any TCP sockets open, including the addon's. */
function hasConnections() {
    const target = file => {
        try {
            return readlinkSync(`/proc/self/fd/${file}`);
        } catch {
            return '';
        }
    };
    const own = new Set(readdirSync('/proc/self/fd').map(target));
    const sockets = readFileSync('/proc/self/net/tcp', 'utf8')
        .split('\n')
        .map(line => line.trim().split(/ +/));

    return sockets.some(fields => own.has(`socket:[${fields[9]}]`));
}

/** A scenario's environment: a real fleet, real queues, and a tally of their messages. */
class World extends Checks {
    #cleanups = [];
    #credentials;
    #missing = new Set();
    #owned = new Set();
    #sources = [];
    allowedDuplicates = 0;
    duplicated = 0;
    hasStockQueue = false;
    sent = 0;
    /** Warnings and errors that the manager has logged. */
    warnings = [];

    constructor(fleet, kind, managerOptions, credentials = {}) {
        const isControl = kind !== 'ours';

        super({
            pollTimeout: isControl ? 4000 : 10_000,
            promiseTimeout: isControl ? 2000 : 10_000,
        });
        const warn = line => this.warnings.push(line);

        this.kind = kind;
        this.#credentials = credentials;
        this.fleet = fleet;
        this.isControl = isControl;
        this.createManager = options =>
            createManager(kind, {
                logger: { ...silentLogger, error: warn, warn },
                port: fleet.port,
                ...managerOptions,
                ...options,
            });
        this.manager = this.createManager();
        this.options = { ...credentials, clusterManagers: [this.manager], logger: silentLogger };
    }

    get lost() {
        return this.#missing.size;
    }

    describeState() {
        const counts = `${this.lost} of ${this.sent} messages missing, ${this.duplicated} duplicated`;

        return `${counts}; latest warnings: ${show(this.warnings.slice(-3))}`;
    }

    /** Creates a message, which counts as lost until it's passed to `receive()`. */
    message() {
        this.#missing.add(++this.sent);
        return { number: this.sent };
    }

    receive = ({ number }) => {
        this.duplicated += this.#missing.delete(number) ? 0 : 1;
    };

    /** Ignores duplicates, because core 3.8 and earlier deliver an event once per broker. */
    receiveEvent = ({ number }) => this.#missing.delete(number);

    /** Creates a queue without starting it. */
    createQueue(name = 'Work', { Queue = imqueue.core.ClusteredRedisQueue, ...options } = {}) {
        return this.own(
            new Queue(name, { ...this.options, ...options }).on('message', this.receive),
        );
    }

    /** Starts a queue, and waits until it's reading from all of `brokers`. */
    async queue({ brokers = this.fleet.brokers, name = 'Work', ...options } = {}) {
        const queue = this.createQueue(name, options);

        await queue.start();
        await this.connected(brokers, `${name}:reader`);
        // The first start() may have resolved before any broker was discovered.
        await queue.start().catch(() => {});
        return queue;
    }

    /** Starts a stock queue, with a static broker list and no manager. */
    async stockQueue(name, options) {
        const cluster = this.fleet.brokers.map(({ host, port }) => ({ host, port }));
        const queue = new imqueue.core.ClusteredRedisQueue(name, {
            cluster,
            logger: silentLogger,
            ...options,
        });

        // Core 2.x leaks connections, so run.js has to force an exit.
        this.hasStockQueue = true;
        await queue.on('message', this.receive).start();
        return queue;
    }

    /**
     * Returns the source of a program that runs `body` with `manager`, `messages`, an unstarted
     * `queue` and the functions of harness/must-finish.js in scope. With `name: null`, there's no
     * queue, which would keep the manager in use.
     */
    script(body, { kind = 'ours', manager, messages = [], name = 'Sender', options }) {
        return `const { createManager } = require(${JSON.stringify(__filename)});
            const { silentLogger } = require(${JSON.stringify(require.resolve('../../../harness/helpers.js'))});
            const { mustExitExplicitly, mustFinish } = require(${JSON.stringify(require.resolve('../../../harness/must-finish.js'))});
            const { core } = require(${JSON.stringify(require.resolve('../../../harness/imqueue.js'))});
            const manager = createManager('${kind}', { ...${JSON.stringify(manager)}, port: ${this.fleet.port} });
            const queue = ${name !== null} && new core.ClusteredRedisQueue('${name}', { ...${JSON.stringify({ ...this.#credentials, ...options })}, clusterManagers: [manager], logger: silentLogger });
            const messages = ${JSON.stringify(messages)};
            (async () => { ${body} })();`;
    }

    /** Runs a `script()` in a child process. */
    process(body, settings) {
        const child = spawn(process.execPath, ['--eval', this.script(body, settings)], {
            stdio: ['ignore', 'pipe', 'inherit', 'ipc'],
        });

        this.defer(() => child.kill('SIGKILL'));
        return child;
    }

    /** Creates an rpc service without starting it. */
    createService(options) {
        const { Calculator } = require('../../../harness/calculator.js');

        return this.own(new Calculator({ ...this.options, ...options }));
    }

    /**
     * Starts an rpc service in this process, and waits until it's reading from all of `brokers`.
     */
    async service({ brokers = this.fleet.brokers, ...options } = {}) {
        await this.createService(options).start();
        await this.connected(brokers, 'Calculator:reader');
    }

    /** Starts an rpc service in a child process. */
    async serviceProcess(options = {}) {
        const args = [this.kind, this.fleet.port, JSON.stringify(options)];
        const child = fork(require.resolve('./service.js'), args);
        const exited = once(child, 'exit');
        const destroy = async () => child.kill('SIGTERM') && exited;

        await once(child, 'message');
        await this.connected(this.fleet.brokers, `Calculator:reader:pid:${child.pid}:`);
        return this.own({ destroy, kill: () => child.kill('SIGKILL') });
    }

    /** Creates an rpc client without starting it. */
    createClient(options) {
        const { CalculatorClient } = require('../../../harness/calculator.js');

        return this.own(new CalculatorClient({ ...this.options, ...options }));
    }

    async client(options) {
        const client = this.createClient(options);

        await client.start();
        return client;
    }

    /** Makes a call and counts it as one message, which stays lost if the call fails. */
    async call(client, delayMs) {
        const delay = delayMs ? [new imqueue.rpc.IMQDelay(delayMs)] : [];

        await client.double(this.message().number, ...delay).then(
            result => this.receive({ number: result / 2 }),
            () => {},
        );
    }

    async send(queue, delay) {
        await queue.send('Work', this.message(), delay).catch(() => {});
    }

    async publish(queue) {
        await queue.publish(this.message(), 'News').catch(() => {});
    }

    /** Writes messages directly to a broker, as another process would. */
    async push(broker, count) {
        const packet = () =>
            JSON.stringify({ from: 'Other', id: `id-${this.sent}`, message: this.message() });

        await broker.call('LPUSH', 'imq:Work', ...Array.from({ length: count }, packet));
    }

    /** Runs `action` every 10 ms until the scenario finishes. */
    traffic(action) {
        this.#sources.push(setInterval(action, 10));
    }

    stopTraffic() {
        this.#sources.forEach(clearInterval);
    }

    /** Waits for the background traffic to send `count` more messages. */
    async flow(count = 30) {
        const end = this.sent + count;

        await waitFor(() => this.sent >= end, 60_000);
    }

    /** Announces a local port, regardless of what's listening on it. */
    async announce(port, options) {
        const destinations = [`127.255.255.255:${this.fleet.port}`];
        const announcer = new Announcer({
            destinations,
            host: '127.0.0.1',
            interval: 0.1,
            logger: silentLogger,
            port,
            ...options,
        });

        this.defer(() => announcer.abort());
        return announcer.start();
    }

    /** Adds a broker that services reach through a proxy. */
    async remoteBroker() {
        const broker = await this.fleet.add({ announce: false });
        const proxy = await TcpProxy.start(broker);

        this.defer(() => proxy.close());
        return { announcer: await this.announce(proxy.port), broker, proxy };
    }

    /** Returns the IDs of the queue connections whose client names contain `part`. */
    async connections(broker, part = '') {
        const clients = (await broker.call('CLIENT', 'LIST')).matchAll(
            /^id=(\d+) .*? name=(\S+:pid:\S+)/gm,
        );

        return [...clients].filter(([, , name]) => name.includes(part)).map(([, id]) => id);
    }

    async connected(brokers, part) {
        for (const broker of brokers) {
            await this.expect(
                `a connection matching "${part}" opens`,
                async () => (await this.connections(broker, part)).length,
            );
        }
    }

    /**
     * Waits until a broker is dropped. Core's manager doesn't expose that, so the control sleeps.
     */
    async dropped({ port }) {
        await (this.isControl
            ? sleep(1.5 * LAPSE_MS)
            : this.expect(
                  'the broker is dropped',
                  () => !this.manager.stats().brokers[`127.0.0.1:${port}`],
              ));
    }

    /** Waits until a broker has a subscriber on the News channel. */
    async subscribed(broker) {
        await this.expect(
            'the broker has a subscriber',
            async () => (await broker.call('PUBSUB', 'CHANNELS', 'imq:News')).length,
        );
    }

    /** How many times a broker has run `command`. A batch of messages counts as one LPUSH. */
    count(broker, command = 'lpush') {
        return countCommand(broker, command);
    }

    /** Waits until the traffic reaches a broker. */
    async used(broker) {
        const before = await this.count(broker);

        await this.expectAbove('the broker receives writes', () => this.count(broker), before + 5);
    }

    /** Registers `thing` to be destroyed when the scenario finishes. */
    own(thing) {
        this.#owned.add(thing);
        return thing;
    }

    async destroy(thing, ms) {
        this.#owned.delete(thing);
        await this.resolves('destroy()', thing.destroy(), ms);
    }

    defer(cleanup) {
        this.#cleanups.push(cleanup);
    }

    /**
     * Stops the traffic, then waits for missing messages until none arrives for `settleTimeout` ms.
     */
    async settle(settleTimeout) {
        this.stopTraffic();
        for (let before = Infinity; this.lost > 0 && this.lost < before;) {
            before = this.lost;
            await waitFor(() => this.lost < before, settleTimeout).catch(() => {});
        }
    }

    /** Tears everything down, and checks that no connection was leaked. */
    async close() {
        await Promise.all([...this.#owned].map(thing => this.destroy(thing)));

        await Promise.all(this.#cleanups.map(cleanup => cleanup()));
        // Core 2.x leaks a stock queue's connections, and throws if their brokers stop.
        if (this.hasStockQueue) {
            await this.manager.destroy();
            return;
        }
        await this.expect(
            'no socket is left open',
            () => process.platform !== 'linux' || !hasConnections(),
        );
        await this.manager.destroy();
        await this.fleet.stop();
    }
}

module.exports = { LAPSE_MS, World, createManager };
