'use strict';

// A service or client process. index.js starts it and documents its commands.

const { randomInt } = require('node:crypto');
const { once } = require('node:events');

const { UDPClusterManager } = require('../index.js');
const { Calculator, CalculatorClient } = require('./calculator.js');
const { Caller } = require('./caller.js');
const { emitEvent, serveCommands } = require('./command-process.js');
const { silentLogger } = require('./helpers.js');
const { core } = require('./imqueue.js');
const { callAtRate } = require('./load.js');
const { sleep } = require('./wait.js');

const { name = 'Calculator', role, slowMs, workMs, ...settings } = JSON.parse(process.argv[2]);
const options = { ...settings.queue, clusterManagers: [createManager()], logger: silentLogger };

serveCommands({ serveMetrics, ...(role === 'service' ? createService() : createClient()) });

/** Starts a metrics server, and resolves with its `host:port`. */
async function serveMetrics() {
    const { serveProbes } = require('../lib/probes/index.js');
    const server = serveProbes(options.clusterManagers[0]).listen(0, '127.0.0.1');

    await once(server, 'listening');
    return `127.0.0.1:${server.address().port}`;
}

function createManager() {
    if (settings.useCoreManager) {
        // Core 2.x doesn't handle errors from a broker that goes down, so they'd crash the process.
        process.on('uncaughtException', () => {});
        return new core.UDPClusterManager(settings.manager);
    }
    const manager = new UDPClusterManager({ ...settings.manager, logger: silentLogger });

    for (const event of ['add', 'remove']) {
        manager.on(event, ({ host, port }, reason) => {
            emitEvent(event, { address: `${host}:${port}`, reason });
        });
    }
    return manager;
}

function createService() {
    const handled = [];
    const beforeCall = async ({ args: [number] }) =>
        handled.push(number) && workMs && sleep(workMs);
    const service = new Calculator({ ...options, beforeCall }, name);

    return {
        handled: () => handled,
        async start() {
            await service.start();
        },
        stop: () => service.stop(),
    };
}

function createClient() {
    const client = new CalculatorClient(options, name, `${name}Client`);
    const caller = new Caller(client, slowMs);
    const load = { maxDelay: 0, rate: 0 };

    function call() {
        const number = caller.counts.sent + 1;
        const isDelayed = load.maxDelay > 0 && number % 10 === 0;

        caller.call(number, isDelayed ? 1 + randomInt(load.maxDelay) : 0);
    }

    return {
        async start() {
            await client.start();
            callAtRate(load, call);
        },
        setRate: change => Object.assign(load, change),
        stats: () => ({ ...caller.counts, unanswered: [...caller.unanswered] }),
        async finish(timeout) {
            load.rate = 0;
            await caller.settle(timeout);
        },
    };
}
