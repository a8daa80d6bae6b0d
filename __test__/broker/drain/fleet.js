'use strict';

const { RedisProcess, modulePath } = require('../../helpers/broker.js');
const { LoggedProcess } = require('../../helpers/logged-process.js');
const { UdpRecorder } = require('../../helpers/udp-recorder.js');
const { freePort } = require('../../helpers/udp.js');

const TIMEOUT_MS = 120_000;
const UUID = '0b9e7c52-3f41-4d6a-9c1e-5a7d2e8f4b60';

/** The brokers and drains of one test, on a UDP port of their own. */
class Fleet {
    #things = [];

    constructor(port) {
        this.port = port;
        this.env = {
            REDIS_BROADCAST_INTERVAL: '0.5',
            REDIS_BROADCAST_PORT: String(port),
            SELECTED_INTERFACES: '127',
        };
    }

    /** Closes something after the test. */
    keep(thing) {
        this.#things.push(thing);
        return thing;
    }

    async record() {
        return this.keep(await UdpRecorder.open(this.port));
    }

    /**
     * Starts a Redis, and waits until it is announced.
     *
     * @param {object} [options] - also those of `RedisProcess.start`
     * @param {'sidecar' | 'module' | null} [options.announcer]
     * @param {string[]} [options.setup] - a command that runs first. The test's connection stays logged in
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

    /** Resolves with `{ code, log }`. The promise has the `process`. */
    drain(broker, ...args) {
        const process = this.run('drain', broker, args);

        return Object.assign(
            process.ended.then(({ code }) => ({ code, log: process.lines.join('\n') })),
            { process },
        );
    }

    close() {
        return Promise.all(this.#things.map(thing => thing.close()));
    }
}

/** A test that gets a fleet. Such tests run side by side, since each drain waits for six seconds. */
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

/** Sends messages with the ids from 0. */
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

/** The ids in a queue, oldest first. */
async function ids(broker, key = 'imq:A') {
    return (await broker.call('LRANGE', key, 0, -1))
        .toReversed()
        .map(text => JSON.parse(text).message[0]);
}

/** The ids on all these brokers, sorted. */
async function allIds(brokers) {
    return (await Promise.all(brokers.map(broker => ids(broker)))).flat().sort((a, b) => a - b);
}

module.exports = { allIds, exit, fill, ids, message, numbers, testFleet };
