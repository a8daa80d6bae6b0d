'use strict';

// Measures jobs with this package, core, BullMQ and a JetStream work queue. A producer and a worker
// run in separate processes, and nothing is written to disk. Needs `nats-server` and `cc` on the
// PATH. Exits with 1 if JetStream is faster with small jobs under any load.
//
//   --rounds N   how many interleaved runs to take the median of. Default: 3
//   --ms N       roughly how long each load lasts. Default: 1000

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { median } = require('../harness/helpers.js');
const { coreVersion } = require('../harness/imqueue.js');
const { mustFinish } = require('../harness/must-finish.js');
const { measure } = require('./jobs-run.js');
const { readCounts } = require('./options.js');
const { installPeers } = require('./peers/install.js');
const { describeRuns, judge, printHeader, printRow, reportSteal } = require('./report.js');

const SYSTEMS = {
    ours: 'this package, with leases',
    jetstream: 'JetStream',
    bullmq: 'BullMQ',
    defaults: 'this package, with no options',
    core: 'core with safeDelivery',
    tuned: 'this package, tuned, no leases',
    tunedCore: 'core, tuned, no leases',
};

/** These have no limit, so they only run with the usual number in flight. */
const UNLIMITED = new Set(['defaults', 'core', 'tuned', 'tunedCore']);

const USUAL = { brokers: 1, bytes: 200, inFlight: 200, isTimed: false, roundTripMs: 1 };
const [NETWORK, LOOPBACK] = ['1 ms RTT, 200 in flight', 'loopback, 200 in flight'];

/** @type {Record<string, import('./jobs-run.js').Load>} */
const LOADS = {
    '1 ms RTT, 50 in flight': { ...USUAL, inFlight: 50 },
    [NETWORK]: { ...USUAL, isTimed: true },
    '1 ms RTT, 1,000 in flight': { ...USUAL, inFlight: 1000 },
    '1 ms RTT, 200 in flight, three brokers': { ...USUAL, brokers: 3 },
    '1 ms RTT, 200 in flight, 20 kB': { ...USUAL, bytes: 20_000 },
    [LOOPBACK]: { ...USUAL, isTimed: true, roundTripMs: 0 },
};

const RATES = {
    rate: 'jobs per second, with the producer running',
    backlogRate: 'jobs per second, from a stored backlog',
};

/** Each row's title, load and figure. */
const COSTS = [
    ['broker CPU per job, 1 ms RTT (µs)', NETWORK, 'brokerCpu'],
    ['wait for a worker at light load, 1 ms RTT (ms)', NETWORK, 'wait'],
    ['wait for one stored job, 1 ms RTT (ms)', NETWORK, 'storeTime'],
    ['wait for one stored job, loopback (ms)', LOOPBACK, 'storeTime'],
];

/** @typedef {Record<string, Record<string, any>[]>} Runs - each system's rounds, by load */

/** @type {(runs: Runs, title: string, rows: string[][]) => void} */
function printTable(runs, title, rows) {
    printHeader([title, ...Object.keys(runs)]);
    for (const [name, load, figure] of rows) {
        const cell = rounds =>
            describeRuns(
                rounds.flatMap(round => round[load] ?? []),
                figure,
            );

        printRow([name, ...Object.values(runs).map(cell)]);
    }
    console.log();
}

/** Compares each of our runs with JetStream's from the same round. */
function judgeAgainstJetStream(/** @type {Runs} */ runs) {
    const [ours, peer] = [runs[SYSTEMS.ours], runs[SYSTEMS.jetstream]];

    for (const load of Object.keys(LOADS).filter(name => LOADS[name].bytes === USUAL.bytes)) {
        for (const [figure, title] of Object.entries(RATES)) {
            const ratios = ours.map((round, at) => round[load][figure] / peer[at][load][figure]);

            judge(`${title}, ${load}, vs. JetStream`, median(ratios), { min: 1 });
        }
    }
}

async function main() {
    const { ms, rounds } = readCounts({ ms: 1000, rounds: 3 });
    const runs = Object.fromEntries(Object.values(SYSTEMS).map(name => [name, []]));
    const peers = installPeers();

    ensureRedis();
    console.log(
        `Core ${coreVersion}, BullMQ ${peers.bullmq}, NATS ${peers.nats}, Node.js ${process.version}. Median of ${rounds} runs.\n`,
    );
    for (let round = 0; round < rounds; round += 1) {
        for (const [title, load] of Object.entries(LOADS)) {
            for (const [system, name] of Object.entries(SYSTEMS)) {
                if (!UNLIMITED.has(system) || load.inFlight === USUAL.inFlight) {
                    (runs[name][round] ??= {})[title] = await measure(system, load, ms);
                }
            }
        }
    }
    for (const [figure, title] of Object.entries(RATES)) {
        printTable(
            runs,
            title,
            Object.keys(LOADS).map(load => [load, load, figure]),
        );
    }
    printTable(runs, 'median', COSTS);
    judgeAgainstJetStream(runs);
    reportSteal(runs);
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
