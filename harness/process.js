'use strict';

// A service or client process. index.js starts it and documents its commands.

const { randomInt } = require('node:crypto');
const { once } = require('node:events');

const { UDPClusterManager } = require('../index.js');
const { Calculator, CalculatorClient } = require('./calculator.js');
const { emitEvent, serveCommands } = require('./command-process.js');
const { silentLogger } = require('./helpers.js');
const { core, rpc } = require('./imqueue.js');
const { callAtRate } = require('./load.js');
const { monotonicNow, sleep, waitFor } = require('./wait.js');

const {
    name = 'Calculator',
    role,
    slowMs = 100,
    workMs,
    ...settings
} = JSON.parse(process.argv[2]);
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
    const counts = { answered: 0, delayed: 0, failed: 0, sent: 0, slow: 0 };
    const load = { maxDelay: 0, rate: 0 };
    const unanswered = new Set();

    async function call() {
        const number = ++counts.sent;
        const delay = load.maxDelay > 0 && number % 10 === 0 ? 1 + randomInt(load.maxDelay) : 0;
        const record = { sentAt: monotonicNow() };

        counts.delayed += Number(delay > 0);
        unanswered.add(record);
        try {
            const answer = await client.double(number, ...(delay ? [new rpc.IMQDelay(delay)] : []));
            if (answer !== 2 * number) {
                throw new Error(`wrong answer: ${answer}`);
            }
            unanswered.delete(record);
            counts.answered += 1;
            counts.slow += Number(delay === 0 && monotonicNow() - record.sentAt > slowMs);
        } catch (error) {
            record.error = error.message;
            counts.failed += 1;
        }
    }

    return {
        async start() {
            await client.start();
            callAtRate(load, call);
        },
        setRate: change => Object.assign(load, change),
        stats: () => ({ ...counts, unanswered: [...unanswered] }),
        async finish(timeout) {
            load.rate = 0;
            await waitFor(() => unanswered.size === counts.failed, timeout).catch(() => {});
        },
    };
}
