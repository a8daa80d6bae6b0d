'use strict';

const { RedisProcess, modulePath } = require('../../../support/broker.js');
const { LoggedProcess } = require('../../../support/logged-process.js');
const { UdpRecorder } = require('../../../support/udp-recorder.js');
const { freePort } = require('../../../support/udp.js');

const TIMEOUT_MS = 120_000;
const UUID = '0b9e7c52-3f41-4d6a-9c1e-5a7d2e8f4b60';

/** One test's brokers and drains, isolated on their own UDP port. */
class Fleet {
    #resources = [];

    constructor(port) {
        this.port = port;
        this.env = {
            REDIS_BROADCAST_INTERVAL: '0.5',
            REDIS_BROADCAST_PORT: String(port),
            SELECTED_INTERFACES: '127',
        };
    }

    /** Registers a resource to close after the test, and returns it. */
    keep(resource) {
        this.#resources.push(resource);
        return resource;
    }

    async record() {
        return this.keep(await UdpRecorder.open(this.port));
    }

    /**
     * Starts a Redis server. If it has an announcer, waits for the first announcement.
     *
     * @param {object} [options] - also accepts the options for `RedisProcess.start`
     * @param {'sidecar' | 'module' | null} [options.announcer]
     * @param {string[]} [options.setup] - a command to run first. If it sets a password, the test's
     * own connection stays authenticated
     */
    async broker({ announcer = 'sidecar', config = [], setup, ...options } = {}) {
        const env = { ...this.env, ...options.env };
        const port = options.port ?? (await freePort());
        const tls = env.IMQ_ANNOUNCER_TLS ? ['--port', '0', '--tls-port', String(port)] : [];
        const module = announcer === 'module' ? 'promoter.so' : null;
        const broker = this.keep(
            await RedisProcess.start({
                ...options,
                allowed: true,
                config: [...config, ...tls],
                env,
                module,
                port,
            }),
        );

        await broker.call(...(setup ?? ['PING']));
        if (announcer === 'sidecar') {
            broker.sidecar = this.run('broadcast', broker, [], env);
        }
        await (announcer && (broker.sidecar ?? broker).logged('announced at'));
        return broker;
    }

    brokers(count, options) {
        return Promise.all(numbers(count).map(() => this.broker(options)));
    }

    run(command, { address }, args = [], env = this.env) {
        return this.keep(
            new LoggedProcess([modulePath('imq-announcer'), command, '--redis', address, ...args], {
                env,
            }),
        );
    }

    /**
     * Runs a drain and resolves with `{ code, log }`. The promise exposes the child as `process`.
     */
    drain(broker, ...args) {
        const process = this.run('drain', broker, args);

        return Object.assign(
            process.exited.then(({ code }) => ({ code, log: process.lines.join('\n') })),
            { process },
        );
    }

    close() {
        return Promise.all(this.#resources.map(resource => resource.close()));
    }
}

/** Declares a test with its own fleet. These run concurrently, since a drain takes at least 6 s. */
function testFleet(title, body) {
    it.concurrent(
        title,
        async () => {
            const fleet = new Fleet(await freePort());

            await body(fleet).finally(() => fleet.close());
        },
        TIMEOUT_MS,
    );
}

const numbers = count => Array.from({ length: count }, (_, id) => id);
const message = (id, size = 0) =>
    JSON.stringify({ id: UUID, message: [id, 'x'.repeat(size)], from: 'Test' });
const exit = (code, pattern = '') => ({ code, log: expect.stringMatching(pattern) });

/** Pushes `count` messages, numbered from 0. */
async function fill(broker, count, { key = 'imq:A', size } = {}) {
    const all = numbers(count);

    while (all.length > 0) {
        await broker.call(
            'LPUSH',
            key,
            ...all.splice(0, size > 10_000 ? 1 : 500).map(id => message(id, size)),
        );
    }
}

/** Returns the message numbers in a queue, oldest first. */
async function ids(broker, key = 'imq:A') {
    return (await broker.call('LRANGE', key, 0, -1))
        .toReversed()
        .map(text => JSON.parse(text).message[0]);
}

/** Returns the message numbers across all the given brokers, sorted. */
async function allIds(brokers) {
    return (await Promise.all(brokers.map(broker => ids(broker)))).flat().sort((a, b) => a - b);
}

module.exports = { allIds, exit, fill, ids, message, numbers, testFleet };
