'use strict';

// Calls of a real rpc service over three brokers: core alone with a fixed list, against our transport.
// Client and service are two processes. Updates docs/gain.svg, and exits with 1 if a target is missed.
//
//   --rounds N   the median of so many runs, in turns. Default: 5

const { readFileSync, readdirSync } = require('node:fs');
const { parseArgs } = require('node:util');

const ensureRedis = require('../testing/ensure-redis.js');
const { startFleet } = require('../testing/index.js');
const { startEcho } = require('../__test__/workload/echo.js');
const { coreVersion } = require('../__test__/workload/imqueue.js');
const { median } = require('../__test__/workload/median.js');
const { judge, printHeader, printRow, updateChart } = require('./report.js');

const SUBJECTS = { 'core alone': undefined, ours: {}, 'ours with redeliver': { redeliver: true } };

/** Calls have 200 bytes, unless `bytes` is set. */
const LOADS = {
    '256 in flight': { inFlight: 256 },
    '16 in flight': { inFlight: 16 },
    '1,000 a second': { rate: 1000 },
    'one at a time': { inFlight: 1 },
    '100 kB, 16 in flight': { bytes: 100_000, inFlight: 16 },
};

/** Core 2.x takes away leases that are in use, each time that this lifetime has passed. */
const SAFE_DELIVERY = { safeDelivery: true, safeDeliveryTtl: 300_000 };
const SAFE_LOADS = { '256 in flight, safeDelivery': { inFlight: 256 } };

/** The load, the figure, its label, and the target for ours against core alone. */
const ROWS = [
    ['256 in flight', 'rate', 'calls a second', { min: 4 }],
    ['256 in flight', 'redis', 'CPU of Redis, µs', { max: 0.2 }],
    ['256 in flight, safeDelivery', 'rate', 'calls a second', { min: 2 }],
    ['16 in flight', 'rate', 'calls a second'],
    ['1,000 a second', 'eventLoop', 'CPU on the event loop, µs', { max: 0.7 }],
    ['1,000 a second', 'node', 'CPU of all threads, µs'],
    ['1,000 a second', 'redis', 'CPU of Redis, µs'],
    ['one at a time', 'latency', 'median latency, ms', { max: 1.3 }],
    ['100 kB, 16 in flight', 'rate', 'calls a second', { min: 1 }],
];

const CHARTED = ['256 in flight', '16 in flight', '100 kB, 16 in flight'];

/** The CPU time of these processes in µs: of their main threads, or of all. */
function cpuTime(pids, threadsOf = pid => readdirSync(`/proc/${pid}/task`)) {
    const files = pids.flatMap(pid =>
        threadsOf(pid).map(thread => `/proc/${pid}/task/${thread}/schedstat`),
    );

    return files.reduce((sum, file) => sum + Number.parseInt(readFileSync(file, 'utf8')) / 1000, 0);
}

/** The figures of each load. CPU time is for one call, client and service together. */
async function measure(loads, manager, queue) {
    const fleet = await startFleet({ brokers: 3, interval: 1 });
    const echo = await startEcho(fleet, manager, queue);
    const cpu = () => [
        cpuTime(echo.pids),
        cpuTime(echo.pids, pid => [pid]),
        cpuTime(fleet.brokers.map(broker => broker.pid)),
    ];
    const results = {};

    // This warms up the JIT.
    await echo.run({ inFlight: 64, ms: 2000 });
    for (const [name, load] of Object.entries(loads)) {
        const before = cpu();
        const result = await echo.run({ ...load, ms: 3000 });
        const [node, eventLoop, redis] = cpu().map(
            (time, index) => (time - before[index]) / result.calls,
        );

        results[name] = { ...result, eventLoop, node, redis };
    }
    await echo.close();
    await fleet.stop();
    return results;
}

async function main() {
    const { rounds = '5' } = parseArgs({ options: { rounds: { type: 'string' } } }).values;
    const runs = Object.values(SUBJECTS).map(() => []);

    if (!/^[1-9]\d*$/.test(rounds)) {
        throw new Error(`--rounds must be a positive integer, got ${rounds}`);
    }
    ensureRedis();
    console.log(
        `Core ${coreVersion}, Node.js ${process.version}. Median of ${rounds} runs, 90 s each\n`,
    );
    while (runs[0].length < Number(rounds)) {
        for (const [index, manager] of Object.values(SUBJECTS).entries()) {
            runs[index].push({
                ...(await measure(LOADS, manager)),
                ...(await measure(SAFE_LOADS, manager, SAFE_DELIVERY)),
            });
        }
    }
    const figures = (load, figure) =>
        runs.map(all => Number(median(all.map(one => one[load][figure])).toPrecision(3)));

    printHeader(['load', 'figure', ...Object.keys(SUBJECTS)]);
    ROWS.forEach(([load, figure, label]) =>
        printRow([load, label, ...figures(load, figure).map(one => one.toLocaleString('en'))]),
    );
    updateChart('calls', {
        note: `three brokers, two cores, core ${coreVersion}`,
        rows: Object.fromEntries(CHARTED.map(load => [load, figures(load, 'rate')])),
        title: 'Calls a second',
    });
    for (const [load, figure, label, target] of ROWS.filter(row => row[3])) {
        const [control, ours] = figures(load, figure);

        judge(`${load}, ${label}, against core alone`, ours / control, target);
    }
    const [, ours, redelivering] = figures('256 in flight', 'rate');

    judge('256 in flight, redeliver against our default', redelivering / ours, { min: 0.7 });
}

main().catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
