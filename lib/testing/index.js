'use strict';

const { mkdtempSync, rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { RustUDPClusterManager } = require('../../index.js');
const { oldCoreAdvice } = require('../util/old-core.js');
const { MANAGER_CHECKS, readOptions } = require('../options.js');
const { now, sleep } = require('../util/time.js');
const validate = require('../util/validate.js');
const { LocalBroker } = require('./broker.js');
const { findServer } = require('./find-server.js');
const { freePort, reservePort } = require('./ports.js');
const { reapOnExit } = require('./reaper.js');

const DISCOVERY_TIMEOUT_MS = 10_000;

const DEFAULTS = {
    args: /** @type {readonly string[]} */ ([]),
    brokers: 2,
    interval: 0.1,
    logger: { log() {}, info() {}, warn() {}, error() {} },
};

const program = validate.primitive('string', 'the name or path of a program', Boolean);

/** @type {Record<keyof import('./types.js').FleetOptions, validate.Check>} */
const CHECKS = {
    ...MANAGER_CHECKS,
    args(value, label) {
        if (!Array.isArray(value) || value.some(argument => typeof argument !== 'string')) {
            throw new TypeError(validate.mismatch(label, 'an array of strings', value));
        }
    },
    brokers: validate.integer(0, 1000),
    interval: validate.number(0.01, 86_400, 'seconds'),
    logger: (value, label) => validate.methods(value, label, ['log', 'info', 'warn', 'error']),
    server: program,
    sidecar: program,
};

/** Documented in types.d.ts. */
async function startFleet(/** @type {import('./types.js').FleetOptions} */ options = {}) {
    const { args, brokers, interval, server, sidecar, ...managerOptions } = readStrictly(
        options,
        DEFAULTS,
        CHECKS,
    );
    const advice = oldCoreAdvice();

    if (advice) {
        // Write to the console, since the logger is silent by default.
        console.warn(`startFleet: ${advice}`);
    }
    const fleet = new Fleet(
        { args, interval, server: findServer(server), sidecar },
        // Ignore `address`, since the brokers are always announced on the loopback interface.
        {
            ...managerOptions,
            address: undefined,
            port: managerOptions.port ?? (await freePort()),
        },
    );

    try {
        await Promise.all(Array.from({ length: brokers }, () => fleet.add()));
    } catch (error) {
        await fleet.stop();
        throw error;
    }
    return fleet;
}

/** A test's brokers and their manager. The public API is documented in types.d.ts. */
class Fleet {
    #cancelReaping;
    /**
     * A manager stops when its last cluster is removed, so this dummy one keeps it listening
     * between tests.
     *
     * @type {any}
     */
    #idleCluster = { add() {}, remove() {} };
    #manager;
    #settings;
    /** @type {{ release(): Promise<void> }[]} */
    #reservations = [];
    #isStopped = false;
    /** @type {LocalBroker[]} */
    brokers = [];

    /**
     * @param {Pick<import('./broker.js').Settings, 'args' | 'interval' | 'server' | 'sidecar'>}
     *     settings
     * @param {import('../../index.js').RustUDPClusterManagerOptions &
     *     { logger: import('@imqueue/core').ILogger, port: number }} managerOptions
     */
    constructor(settings, managerOptions) {
        const { keyFile, logger, name, port } = managerOptions;

        this.#manager = new RustUDPClusterManager(managerOptions);
        this.#manager.init(this.#idleCluster);
        this.#settings = {
            ...settings,
            directory: mkdtempSync(join(tmpdir(), 'imqueue-fleet-')),
            keyFile,
            logger,
            name: [name].flat()[0],
            throwIfStopped: this.#throwIfStopped.bind(this),
            udpPort: port,
            whenDiscovered: this.#whenDiscovered.bind(this),
        };
        this.#cancelReaping = reapOnExit({ directory: this.#settings.directory });
        this.options = { clusterManagers: [this.#manager], logger };
        this.port = port;
    }

    async add(/** @type {import('./types.js').TestBrokerOptions} */ options = {}) {
        const checks = { announce: validate.boolean, args: CHECKS.args };
        const { announce, args = [] } = readStrictly(options, {}, checks);
        const settings = { ...this.#settings, args: [...this.#settings.args, ...args] };
        const reservation = await reservePort();
        const broker = new LocalBroker(reservation.port, settings);

        this.#reservations.push(reservation);
        this.brokers.push(broker);
        try {
            await broker.start({ announce });
        } catch (error) {
            await broker.kill();
            this.brokers.splice(this.brokers.indexOf(broker), 1);
            throw error;
        }
        return broker;
    }

    async stop() {
        this.#isStopped = true;
        await Promise.all(this.brokers.map(broker => broker.kill()));
        await Promise.all(this.#reservations.splice(0).map(({ release }) => release()));
        await this.#manager.destroy();
        rmSync(this.#settings.directory, { force: true, recursive: true });
        this.#cancelReaping();
    }

    #throwIfStopped() {
        if (this.#isStopped) {
            throw new Error('the fleet has been stopped');
        }
    }

    async [Symbol.asyncDispose]() {
        await this.stop();
    }

    /**
     * @param {LocalBroker} broker
     * @param {string} [id] - the announcer's ID, if known
     */
    async #whenDiscovered({ address, port }, id) {
        const deadline = now() + DISCOVERY_TIMEOUT_MS;

        while (
            !this.#manager.servers.some(server => (id ? server.id === id : server.port === port))
        ) {
            this.#throwIfStopped();
            // Restart the manager in case a test destroyed it.
            this.#manager.init(this.#idleCluster);
            if (now() > deadline) {
                throw new Error(`no heartbeat from ${address} arrived on UDP port ${this.port}`);
            }
            await sleep(5, { ref: true });
        }
    }
}

/**
 * Like `readOptions`, but throws on unknown options. The logger is silent by default, so a warning
 * would go unnoticed.
 *
 * @template {Record<string, any>} Given
 * @template {Record<string, any>} Defaults
 * @param {Given} given
 * @param {Defaults} defaults
 * @param {Record<string, validate.Check>} checks
 */
function readStrictly(given, defaults, checks) {
    const { options, warnings } = readOptions(given ?? {}, defaults, checks);

    if (warnings.length > 0) {
        throw new TypeError(warnings[0].replace(' is ignored', ''));
    }
    return options;
}

exports.startFleet = startFleet;
