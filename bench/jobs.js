'use strict';

// Measures at-least-once jobs with this package, core, BullMQ and a JetStream work queue. A producer
// and a worker run in separate processes and share one broker, first over loopback and then with
// 1 ms added to each round trip. Nothing is written to disk. Needs `nats-server` and `cc` on the PATH.
//
// A second table shows how long a producer waits for the broker to store a single job.
//
//   --rounds N   how many interleaved runs to take the median of. Default: 3
//   --ms N       roughly how long each load lasts. Default: 2000

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { CommandProcess } = require('../harness/command-process.js');
const { coreVersion } = require('../harness/imqueue.js');
const { mustFinish } = require('../harness/must-finish.js');
const { startDelayProxy } = require('./delay-proxy.js');
const { readCounts } = require('./options.js');
const { installPeers } = require('./peers/install.js');
const { startNatsServer } = require('./peers/nats.js');
const { describeRuns, printHeader, printRow, reportSteal } = require('./report.js');
const { repeatIfDisturbed } = require('./steal.js');
const { cpuTime } = require('./usage.js');

const SYSTEMS = {
    ours: 'this package, with atLeastOnce',
    jetstream: 'JetStream',
    bullmq: 'BullMQ',
    core: 'core with safeDelivery',
};

/** Each column's round-trip time in ms, figure and title. */
const THROUGHPUT_COLUMNS = [
    [1, 'rate', 'jobs per second, 1 ms RTT'],
    [0, 'rate', 'jobs per second, loopback'],
    [1, 'brokerCpu', 'broker CPU per job, 1 ms RTT (µs)'],
    [1, 'wait', 'median wait at light load, 1 ms RTT (ms)'],
];
const STORE_COLUMNS = [
    [0, 'storeTime', 'wait for one stored job, loopback (ms)'],
    [1, 'storeTime', 'wait for one stored job, 1 ms RTT (ms)'],
];

const WARM_UP_JOBS = 512;
const LIGHT_LOAD_INTERVAL_MS = 5;
const TIMEOUT_MS = 120_000;

async function startBroker(system) {
    if (system === 'jetstream') {
        return startNatsServer();
    }
    const fleet = await startFleet({ brokers: 1 });
    const [{ pid, port }] = fleet.brokers;

    return { pid, port, stop: () => fleet.stop() };
}

/** Measures one system on a fresh broker. */
async function measure(system, ms, roundTripMs) {
    const broker = await startBroker(system);
    const proxy = roundTripMs ? await startDelayProxy([broker.port], roundTripMs) : undefined;
    const settings = { port: proxy?.ports[0] ?? broker.port, system };
    const script = require.resolve('./jobs-process.js');
    const start = () => new CommandProcess(script, settings, { callTimeout: TIMEOUT_MS });
    const [producer, worker] = [start(), start()];

    /** Resolves when the worker has run every job, not when the producer has sent them. */
    async function flood(count) {
        const [startedAt, cpuBefore] = [performance.now(), cpuTime([broker.pid])];

        await Promise.all([producer.call('sendBatches', count), worker.call('waitForJobs', count)]);
        return {
            brokerCpu: (cpuTime([broker.pid]) - cpuBefore) / count,
            rate: (1000 * count) / (performance.now() - startedAt),
        };
    }
    const floodAt = ({ rate }) => flood(Math.ceil((rate * ms) / 1000));

    async function waitAtLightLoad() {
        const count = Math.ceil(ms / LIGHT_LOAD_INTERVAL_MS / 2);

        await producer.call('sendSlowly', { count, intervalMs: LIGHT_LOAD_INTERVAL_MS });
        return worker.call('waitForJobs', count);
    }

    async function timeToStore() {
        const count = Math.ceil(ms / 2);
        const storeTime = await producer.call('sendOneByOne', count);

        await worker.call('waitForJobs', count);
        return storeTime;
    }

    try {
        await worker.call('startWorker');
        await producer.call('startProducer');
        // These warm up the JIT, and show how many jobs will take about `ms`.
        const estimate = await floodAt(await flood(WARM_UP_JOBS));

        return await repeatIfDisturbed(async () => ({
            ...(await floodAt(estimate)),
            wait: await waitAtLightLoad(),
            // Core can't tell when a job has been stored.
            storeTime: system === 'core' ? undefined : await timeToStore(),
        }));
    } finally {
        await Promise.all([producer.kill(), worker.kill(), proxy?.stop(), broker.stop()]);
    }
}

function printTable(columns, rows) {
    printHeader(['queue', ...columns.map(([, , title]) => title)]);
    for (const [name, results] of rows) {
        const cell = ([roundTripMs, figure]) =>
            describeRuns(
                results.map(result => result[roundTripMs]),
                figure,
            );

        printRow([name, ...columns.map(cell)]);
    }
}

async function main() {
    const { ms, rounds } = readCounts({ ms: 2000, rounds: 3 });
    const runs = Object.fromEntries(Object.values(SYSTEMS).map(name => [name, []]));
    const peers = installPeers();

    ensureRedis();
    console.log(
        `Core ${coreVersion}, BullMQ ${peers.bullmq}, NATS ${peers.nats}, Node.js ${process.version}. Median of ${rounds} runs.\n`,
    );
    for (let round = 0; round < rounds; round += 1) {
        for (const [system, name] of Object.entries(SYSTEMS)) {
            runs[name].push([await measure(system, ms, 0), await measure(system, ms, 1)]);
        }
    }
    const rows = Object.entries(runs);

    printTable(THROUGHPUT_COLUMNS, rows);
    console.log();
    printTable(
        STORE_COLUMNS,
        rows.filter(([name]) => name !== SYSTEMS.core),
    );
    reportSteal(runs);
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
