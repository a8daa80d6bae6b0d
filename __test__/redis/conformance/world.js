'use strict';

const { fork } = require('node:child_process');
const { once } = require('node:events');

const { Announcer, RustUDPClusterManager } = require('../../../index.js');
const imqueue = require('../../../testing/workload/imqueue.js');
const { TcpProxy } = require('../../../testing/workload/tcp-proxy.js');
const { sleep, waitFor } = require('../../../testing/workload/wait.js');

const SILENT = { log() {}, info() {}, warn() {}, error() {} };

/** A broker has lapsed this long after its last heartbeat. */
const LAPSE_MS = 1000;

/** Ours, or core's own as the control. */
function createManager(kind, { logger = SILENT, ...given }) {
    const options = { aliveTimeoutCorrection: LAPSE_MS - 100, ...given };

    return kind === 'ours'
        ? new RustUDPClusterManager({ ...options, logger })
        : new imqueue.core.UDPClusterManager(options);
}

/** What a scenario works with: a real fleet, real queues, and a count of their messages. */
class World {
    #cleanups = [];
    #kind;
    #missing = new Set();
    #owned = new Set();
    #sources = [];
    allowedDuplicates = 0;
    duplicated = 0;
    /** What the scenario expected, and did not get. */
    problems = [];
    sent = 0;
    /** The warnings and errors of the manager. */
    warnings = [];

    constructor(fleet, kind, managerOptions) {
        const warn = line => this.warnings.push(line);

        this.#kind = kind;
        this.fleet = fleet;
        this.isControl = kind !== 'ours';
        this.createManager = options =>
            createManager(kind, {
                logger: { ...SILENT, error: warn, warn },
                port: fleet.port,
                ...managerOptions,
                ...options,
            });
        this.manager = this.createManager();
        this.options = { clusterManagers: [this.manager], logger: SILENT };
    }

    get lost() {
        return this.#missing.size;
    }

    /** A new message. It counts as lost until `receive` gets it. */
    message() {
        this.#missing.add(++this.sent);
        return { number: this.sent };
    }

    receive = ({ number }) => {
        this.duplicated += this.#missing.delete(number) ? 0 : 1;
    };

    /** Up to core 3.8, an event arrives once for each broker. */
    receiveEvent = ({ number }) => this.#missing.delete(number);

    /** A queue that is not started. */
    createQueue(name = 'Work', { Queue = imqueue.core.ClusteredRedisQueue, ...options } = {}) {
        return this.own(
            new Queue(name, { ...this.options, ...options }).on('message', this.receive),
        );
    }

    /** A started queue that reads from these brokers. */
    async queue({ brokers = this.fleet.brokers, name = 'Work', ...options } = {}) {
        const queue = this.createQueue(name, options);

        await queue.start();
        await this.connected(brokers, `${name}:reader`);
        // The first call had no broker to wait for.
        await queue.start().catch(() => {});
        return queue;
    }

    /** An rpc service in this process. */
    async service() {
        const { Calculator } = require('../../../testing/workload/calculator.js');

        await this.own(new Calculator(this.options)).start();
        await this.connected(this.fleet.brokers, 'Calculator:reader');
    }

    /** An rpc service in another process. */
    async serviceProcess() {
        const child = fork(require.resolve('./service.js'), [this.#kind, this.fleet.port]);
        const exited = once(child, 'exit');
        const destroy = async () => child.kill('SIGTERM') && exited;

        await once(child, 'message');
        await this.connected(this.fleet.brokers, `Calculator:reader:pid:${child.pid}:`);
        return this.own({ destroy, kill: () => child.kill('SIGKILL') });
    }

    /** An rpc client that is not started. */
    createClient(options) {
        const { CalculatorClient } = require('../../../testing/workload/calculator.js');

        return this.own(new CalculatorClient({ ...this.options, ...options }));
    }

    async client(options) {
        const client = this.createClient(options);

        await client.start();
        return client;
    }

    /** Makes a call, which counts as a message. A call that fails is lost. */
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

    /** Another process writes messages to a broker. */
    async push(broker, count) {
        const packet = () =>
            JSON.stringify({ from: 'Other', id: `id-${this.sent}`, message: this.message() });

        await broker.call('LPUSH', 'imq:Work', ...Array.from({ length: count }, packet));
    }

    /** Repeats an action 100 times a second, until the scenario ends. */
    traffic(action) {
        this.#sources.push(setInterval(action, 10));
    }

    /** Lets the traffic send so many more messages. */
    async flow(count = 30) {
        const end = this.sent + count;

        await waitFor(() => this.sent >= end, 60_000);
    }

    /** Announces a port of this machine, whatever listens there. */
    async announce(port, options) {
        const destinations = [`127.255.255.255:${this.fleet.port}`];
        const announcer = new Announcer({
            destinations,
            host: '127.0.0.1',
            interval: 0.1,
            logger: SILENT,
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

    /** The ids of the connections of core whose names have this part. */
    async connections(broker, part = '') {
        const clients = (await broker.call('CLIENT', 'LIST')).matchAll(
            /^id=(\d+) .*? name=(imq\S+)/gm,
        );

        return [...clients].filter(([, , name]) => name.includes(part)).map(([, id]) => id);
    }

    async connected(brokers, part) {
        for (const broker of brokers) {
            await this.expect(
                `a connection ${part}`,
                async () => (await this.connections(broker, part)).length,
            );
        }
    }

    /** Waits until a queue hears the events of a broker. Core listens only after the reply to SUBSCRIBE. */
    async subscribed(queue, broker) {
        const isListening = ({ options, subscription }) =>
            options.port === broker.port && subscription?.listenerCount('message');

        await this.expect(
            'a subscription',
            async () => (await this.count(broker, 'subscribe')) && queue.imqs.some(isListening),
        );
    }

    /** How often a broker has run a command. */
    async count(broker, command = 'lpush') {
        const stats = await broker.call('INFO', 'commandstats');

        return Number(new RegExp(`cmdstat_${command}:calls=(\\d+)`).exec(stats)?.[1] ?? 0);
    }

    /** Waits until the traffic reaches a broker. */
    async used(broker) {
        const before = await this.count(broker);

        await this.expect(
            'the broker gets messages',
            async () => (await this.count(broker)) > before + 5,
        );
    }

    /** Waits for a condition. A scenario goes on without it, so that the control is counted to its end. */
    async expect(what, condition, timeout = this.isControl ? 4000 : 10_000) {
        const deadline = performance.now() + timeout;

        while (!(await condition())) {
            if (performance.now() > deadline) {
                this.check(what, false);
                return;
            }
            await sleep(25);
        }
    }

    check(what, isTrue) {
        if (!isTrue) {
            this.problems.push(`expected: ${what}`);
        }
    }

    /** Waits for a promise, which has to resolve. */
    async resolves(what, promise) {
        const timeout = sleep(this.isControl ? 2000 : 10_000, false, { ref: false });

        this.check(
            `${what} resolves`,
            await Promise.race([
                promise.then(
                    () => true,
                    () => false,
                ),
                timeout,
            ]),
        );
    }

    /** Destroys something when the scenario ends. */
    own(thing) {
        this.#owned.add(thing);
        return thing;
    }

    async destroy(thing) {
        this.#owned.delete(thing);
        await this.resolves('destroy()', thing.destroy());
    }

    defer(cleanup) {
        this.#cleanups.push(cleanup);
    }

    /** Stops the traffic, and waits until no message has arrived for so many ms. */
    async settle(settleTimeout) {
        this.#sources.forEach(clearInterval);
        for (let before = Infinity; this.lost > 0 && this.lost < before;) {
            before = this.lost;
            await waitFor(() => this.lost < before, settleTimeout).catch(() => {});
        }
    }

    /** Destroys all queues. They must leave no socket that would keep the process running. */
    async close() {
        await Promise.all([...this.#owned].map(thing => this.destroy(thing)));
        const hasSockets = () => process.getActiveResourcesInfo().includes('TCPSocketWrap');

        await Promise.all(this.#cleanups.map(cleanup => cleanup()));
        await this.expect('no socket stays open', () => !hasSockets());
        await this.manager.destroy();
        await this.fleet.stop();
    }
}

module.exports = { LAPSE_MS, SILENT, World, createManager };
