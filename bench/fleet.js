'use strict';

// Measures the cost of a large idle fleet. Each manager represents one pod: it has an rpc
// service and some clients, and all of them read from every broker.
//
//   --brokers N     default: 20
//   --managers N    default: 100
//   --clients N     clients per manager, each with a reply queue. Default: 3
//   --processes N   processes to run them in. Default: 1. Core shares writers within a process, so
//                   its connection count is only realistic with one process per manager
//   --seconds N     how long to measure. Default: 20
//
// The managers start one after another, and compete with the idle work of those before them.

const { sum } = require('../harness/helpers.js');
const { readInfo } = require('../harness/info.js');
const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { CommandProcess } = require('../harness/command-process.js');
const { coreVersion } = require('../harness/imqueue.js');
const { mustFinish } = require('../harness/must-finish.js');
const { monotonicNow, sleep, waitFor } = require('../harness/wait.js');
const { readCounts } = require('./options.js');
const { printHeader, printRow } = require('./report.js');
const { SUBJECTS } = require('../harness/queue-options.js');
const { countCommands, cpuTime } = require('./usage.js');

const DEFAULTS = { brokers: 20, clients: 3, managers: 100, processes: 1, seconds: 20 };
const COMPARED = [
    'core alone',
    'core alone, tuned',
    'this package',
    'this package, with `atLeastOnce`',
];

/** How long to wait for a broker's readers once all queues have started. */
const READERS_TIMEOUT_MS = 120_000;

const format = (number, digits = 0) =>
    number.toLocaleString('en', { maximumFractionDigits: digits, minimumFractionDigits: digits });

/** Resolves when fleet-process.js has loaded its modules. */
async function startProcess(settings) {
    const child = new CommandProcess(require.resolve('./fleet-process.js'), settings);

    await child.call('ping');
    return child;
}

/** Distributes the managers evenly across the processes. */
function startProcesses(subject, fleet, { clients, managers, processes }) {
    const brokers = fleet.brokers.map(({ host, port }) => ({ host, port }));
    const numbers = [...Array(managers).keys()];

    return Promise.all(
        Array.from({ length: processes }, (_, index) => {
            const share = numbers.filter(number => number % processes === index);

            return startProcess({ brokers, clients, managers: share, subject });
        }),
    );
}

/** Returns the total CPU time so far in µs, and the total memory in bytes. */
async function readUsage(brokers, children) {
    const services = await Promise.all(children.map(child => child.call('usage')));

    return {
        at: monotonicNow(),
        brokerCpu: cpuTime(brokers.map(broker => broker.pid)),
        memory: sum(services.map(usage => usage.memory)),
        serviceCpu: sum(services.map(usage => usage.cpu)),
    };
}

async function countConnections(broker) {
    // Exclude our own connection.
    return (await readInfo(broker, 'connected_clients')) - 1;
}

/**
 * Waits until `count` different connections have been seen popping. Idle readers also check for
 * delayed messages, so with hundreds of them, a single snapshot rarely catches them all.
 */
function waitForReaders(broker, count) {
    const seen = new Set();

    return waitFor(async () => {
        const clients = await broker.call('CLIENT', 'LIST');

        clients
            .match(/^id=\d+(?=.*:reader:.* cmd=(b?rpop|b?lmove|blmpop))/gm)
            ?.forEach(id => seen.add(id));
        return seen.size >= count;
    }, READERS_TIMEOUT_MS);
}

/** Measures one setup, and returns the cells for its row. */
async function measure(subject, sizes) {
    const fleet = await startFleet({ brokers: sizes.brokers, interval: 1 });
    const { brokers } = fleet;
    const children = await startProcesses(subject, fleet, sizes);
    const queues = sizes.managers * (1 + sizes.clients);
    const measuredMs = 1000 * sizes.seconds;
    const startedAt = monotonicNow();

    await Promise.all(children.map(child => child.call('start')));
    await Promise.all(brokers.map(broker => waitForReaders(broker, queues)));
    const startMs = monotonicNow() - startedAt;

    // Let startup work finish, so it isn't counted as idle cost.
    await sleep(measuredMs / 2);
    const before = await readUsage(brokers, children);
    const commands = await Promise.all(
        brokers.map(broker => countCommands(broker, () => sleep(measuredMs))),
    );
    const after = await readUsage(brokers, children);
    const connections = await Promise.all(brokers.map(countConnections));
    const memory = await Promise.all(brokers.map(broker => readInfo(broker, 'used_memory')));
    const percentOfCore = field => (after[field] - before[field]) / (after.at - before.at) / 10;

    await Promise.all(children.map(child => child.kill()));
    await fleet.stop();
    return [
        format(startMs / 1000, 1),
        format(sum(connections) / brokers.length),
        format(sum(commands) / brokers.length / sizes.seconds),
        format(percentOfCore('brokerCpu') / brokers.length, 1),
        format(sum(memory) / brokers.length / 1e6, 1),
        format(percentOfCore('serviceCpu'), 1),
        format(after.memory / 1e6),
    ];
}

async function main() {
    const sizes = readCounts(DEFAULTS);
    const flags = Object.entries(sizes).map(([name, count]) => `--${name} ${count}`);

    ensureRedis();
    console.log(`Core ${coreVersion}, Node.js ${process.version}, ${flags.join(' ')}\n`);
    printHeader([
        'setup',
        'startup of all (s)',
        'connections per broker',
        'commands per second per broker',
        'CPU per broker (%)',
        'memory per broker (MB)',
        'total service CPU (%)',
        'total service memory (MB)',
    ]);
    for (const name of COMPARED) {
        printRow([name, ...(await measure(SUBJECTS[name], sizes))]);
    }
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
