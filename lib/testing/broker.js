'use strict';

const { mkdirSync } = require('node:fs');
const { join } = require('node:path');
const { Redis } = require('ioredis');

const { Announcer } = require('../../index.js');
const { ServerProcess } = require('./server-process.js');

const LEAVING_KEY = 'imqueue-broker:leaving';

/** Reaches every process on this host without leaving it. */
const LOOPBACK_BROADCAST = '127.255.255.255';

/**
 * @typedef {object} Settings
 * @property {readonly string[]} args - extra arguments for Redis
 * @property {string} directory - the fleet's temporary directory
 * @property {number} interval - the time between heartbeats, in seconds
 * @property {import('../../index.js').Logger} logger
 * @property {string} [keyFile] - the key file for signing heartbeats
 * @property {string} [name] - the fleet name to announce
 * @property {string} server - the name or path of the Redis server
 * @property {string} [sidecar] - the name or path of `imq-announcer`
 * @property {() => void} throwIfStopped - throws if the fleet has been stopped
 * @property {number} udpPort
 * @property {(broker: LocalBroker, id?: string) => Promise<void>} whenDiscovered
 */

/** A Redis server and its announcer. The public API is documented as `TestBroker` in types.d.ts. */
class LocalBroker {
    /** @type {Announcer | undefined} */
    #announcer;
    /** @type {ServerProcess | undefined} */
    #redis;
    /** Resolves when the latest `stop` or `kill` finishes. @type {Promise<unknown> | undefined} */
    #stopped;
    #settings;
    /** @type {ServerProcess | undefined} */
    #sidecar;
    host = '127.0.0.1';

    /**
     * @param {number} port
     * @param {Settings} settings
     */
    constructor(port, settings) {
        this.port = port;
        this.address = `${this.host}:${port}`;
        this.#settings = settings;
    }

    get pid() {
        return this.#redis?.isRunning ? this.#redis.pid : undefined;
    }

    async start({ announce = true } = {}) {
        const { args, directory, server, throwIfStopped } = this.#settings;

        await this.#stopped;
        throwIfStopped();
        if (!this.#redis?.isRunning) {
            const dir = join(directory, String(this.port));
            const address = ['--bind', this.host, '--port', String(this.port)];

            mkdirSync(dir, { recursive: true });
            this.#redis = new ServerProcess(server, [
                ...address,
                '--dir',
                dir,
                '--save',
                '',
                ...args,
                // We wait for a log line below, so these go last, where the user can't override
                // them.
                ...['--logfile', '', '--loglevel', 'notice'],
            ]);
        }
        await this.#redis.waitForLog('Ready to accept connections');
        if (announce) {
            await this.announce();
        }
    }

    async stop() {
        // Stop the sidecar last, since it only announces `down` once it sees Redis exit.
        const inOrder = [this.#announcer, this.#redis, this.#sidecar];

        this.#announcer = this.#sidecar = undefined;
        await (this.#stopped = (async () => {
            for (const part of inOrder) {
                await part?.stop();
            }
        })());
    }

    async kill() {
        await (this.#stopped = Promise.all([this.silence(), this.#redis?.kill()]));
    }

    freeze() {
        this.#redis?.signal('SIGSTOP');
    }

    resume() {
        this.#redis?.signal('SIGCONT');
    }

    async announce() {
        const { address, host, port } = this;
        const {
            interval,
            keyFile,
            logger,
            name,
            sidecar,
            throwIfStopped,
            udpPort,
            whenDiscovered,
        } = this.#settings;
        const to = `${LOOPBACK_BROADCAST}:${udpPort}`;

        throwIfStopped();
        if (sidecar) {
            const args = ['unicast', '--to', to, '--redis', address, '--advertise', host];

            args.push(
                ...(name ? ['--name', name] : []),
                ...(keyFile ? ['--key-file', keyFile] : []),
            );
            this.#sidecar ??= new ServerProcess(sidecar, [...args, '--interval', String(interval)]);
            await this.#sidecar.waitForLog('announced');
        } else {
            this.#announcer ??= new Announcer({
                destinations: [to],
                host,
                interval,
                keyFile,
                logger,
                name,
                port,
            });
            await this.#announcer.start();
        }
        await whenDiscovered(this, this.#announcer?.id);
    }

    async leave() {
        const announcer = this.#announcer;

        this.#announcer = undefined;
        await announcer?.stop();
        if (this.#sidecar) {
            // Mark the broker as leaving, as a drain would. Just stopping the sidecar wouldn't send
            // `down`.
            const [, runId] = String(await this.call('INFO', 'server')).match(/run_id:(\w+)/) ?? [];

            await this.call('SET', LEAVING_KEY, runId);
            await this.#sidecar.waitForLog('being drained');
            await this.#sidecar.stop();
            this.#sidecar = undefined;
            await this.call('DEL', LEAVING_KEY);
        }
    }

    async silence() {
        const killed = this.#sidecar?.kill();

        this.#announcer?.abort();
        this.#announcer = this.#sidecar = undefined;
        await killed;
    }

    /**
     * @param {string} command
     * @param {(string | number)[]} args
     */
    async call(command, ...args) {
        const { args: config } = this.#settings;
        const client = new Redis(this.port, this.host, {
            enableReadyCheck: false,
            password: config.findLast((_, index) => config[index - 1] === '--requirepass'),
            protocol: 2,
            retryStrategy: null,
        });

        try {
            return await client.on('error', () => {}).call(command, ...args);
        } finally {
            client.stream?.destroy();
        }
    }
}

exports.LocalBroker = LocalBroker;
