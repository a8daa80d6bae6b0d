'use strict';

// A service or client that prints what happens to each call. SIGUSR2 stops its calls, SIGALRM
// destroys it, and SIGTERM is left to @imqueue/rpc.

const { RustUDPClusterManager } = require('../../../../index.js');
const { Calculator, CalculatorClient } = require('../../../../harness/calculator.js');
const { core, rpc } = require('../../../../harness/imqueue.js');
const { mustFinish } = require('../../../../harness/must-finish.js');
const { monotonicNow, sleep } = require('../../../../harness/wait.js');
const { createRandom } = require('../seeded-random.js');

const CALL_INTERVAL_MS = 20;
const MAX_DELAY_MS = 8000;
/** rpc gives handlers one second after SIGTERM, so only a lease can save a longer call. */
const SHORT_WORK_MS = 500;
/** With leases, one call in 250 takes up to this long, so that faults interrupt some. */
const LONG_WORK_MS = 30_000;

const { concurrency, name, atLeastOnce, role, seed } = JSON.parse(process.argv[2]);
const log = (...parts) => print('log', { text: parts.join(' ').slice(0, 300) });
const logger = { error: log, info: log, log, warn: log };
const timers = {};

/** Logs an event as JSON. The cluster records all output, including panics, in the ledger. */
function print(event, details) {
    process.stdout.write(`${JSON.stringify({ event, at: monotonicNow(), ...details })}\n`);
}

function startService(options) {
    let running = 0;
    const beforeCall = async ({ args: [{ id, work }] }) => {
        print('started', { id, timestamp: Date.now(), running: ++running });
        await (work && sleep(work));
        print('finished', { id, running: --running });
    };
    const service = new Calculator({ ...options, beforeCall }, 'Calculator');

    service.double = ({ number }) => 2 * number;
    return service.start().then(() => service);
}

async function startClient(options) {
    const client = new CalculatorClient(options, 'Calculator', name);
    const random = createRandom(`${seed} ${name}`);
    let count = 0;

    await client.start();
    timers.calls = setInterval(() => {
        const [id, number] = [`${name}#${++count}`, count];
        const delay = random.chance(0.1) ? random.between(1, MAX_DELAY_MS) : 0;
        const isLong = atLeastOnce && random.chance(0.004);
        const work =
            isLong || random.chance(0.15)
                ? random.between(1, isLong ? LONG_WORK_MS : SHORT_WORK_MS)
                : 0;

        print('sent', { id, kind: 'call', timestamp: Date.now(), delay, work });
        client.double({ id, number, work }, ...(delay ? [new rpc.IMQDelay(delay)] : [])).then(
            answer => print('answered', { id, isCorrect: answer === 2 * number }),
            error => print('rejected', { id, code: error.code, text: error.message }),
        );
    }, CALL_INTERVAL_MS);
    return client;
}

async function startOurs() {
    const manager = new RustUDPClusterManager({ concurrency, logger, atLeastOnce });
    const start = role === 'client' ? startClient : startService;
    const instance = await start({ clusterManagers: [manager], logger });

    timers.outbox = setInterval(() => print('outbox', manager.stats().outbox), 250);
    process.on('SIGUSR2', () => clearInterval(timers.calls));
    process.on('SIGTERM', () => clearInterval(timers.calls));
    process.on('SIGALRM', () => {
        Object.values(timers).forEach(clearInterval);
        mustFinish(instance.destroy());
    });
}

/** Disables `cleanup`, which would delete the replies to a client that's briefly cut off. */
function startStock() {
    // Core 2.x throws uncaught errors when a broker goes away.
    process.on('uncaughtException', error => print('threw', { text: error.message }));
    return startService({
        cleanup: false,
        clusterManagers: [new core.UDPClusterManager()],
        logger,
    });
}

(role === 'stock' ? startStock() : startOurs()).then(() => print('ready'));
