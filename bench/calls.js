'use strict';

// Calls of a real rpc service over three brokers: core alone with a fixed list, against our transport.
// Client and service are two processes. Exits with 1 if a target is missed.
//
//   --rounds N   the median of so many runs, in turns. Default: 3
//   --ms N       how long each load lasts. Default: 3000
//
// It updates docs/gain.svg, unless an option makes the run shorter than the default.

const { availableParallelism } = require('node:os');

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { startEcho } = require('../scripts/workload/echo.js');
const { coreVersion } = require('../scripts/workload/imqueue.js');
const { median } = require('../scripts/workload/median.js');
const { readCounts } = require('./options.js');
const { judge, printHeader, printRow, updateChart } = require('./report.js');
const { cpuTime } = require('./usage.js');

const DEFAULTS = { ms: 3000, rounds: 3 };

const SUBJECTS = {
    'core alone': undefined,
    'this package': {},
    'with redeliver': { redeliver: true },
};

/** Large payloads come last, so that their garbage slows down no other load. */
const LOADS = {
    '200 bytes, 256 in flight': { bytes: 200, inFlight: 256 },
    '200 bytes, 16 in flight': { bytes: 200, inFlight: 16 },
    '200 bytes, 1,000 a second': { bytes: 200, rate: 1000 },
    '200 bytes, 1 in flight': { bytes: 200, inFlight: 1 },
    '2 kB, 256 in flight': { bytes: 2000, inFlight: 256 },
    '20 kB, 256 in flight': { bytes: 20_000, inFlight: 256 },
    '100 kB, 16 in flight': { bytes: 100_000, inFlight: 16 },
};

/** Core 2.x takes away leases that are in use, each time that this lifetime has passed. */
const SAFE_DELIVERY = { safeDelivery: true, safeDeliveryTtl: 300_000 };
const SAFE_LOADS = { '200 bytes, 256 in flight, safeDelivery': { bytes: 200, inFlight: 256 } };

/** The load, the figure, its label, and the target for ours against core alone. */
const ROWS = [
    ['200 bytes, 256 in flight', 'rate', 'calls a second', { min: 4 }],
    ['2 kB, 256 in flight', 'rate', 'calls a second'],
    ['20 kB, 256 in flight', 'rate', 'calls a second'],
    ['100 kB, 16 in flight', 'rate', 'calls a second', { min: 1 }],
    ['200 bytes, 16 in flight', 'rate', 'calls a second'],
    ['200 bytes, 1 in flight', 'rate', 'calls a second'],
    ['200 bytes, 256 in flight, safeDelivery', 'rate', 'calls a second', { min: 2 }],
    ['200 bytes, 1 in flight', 'latency', 'median latency, ms', { max: 1.3 }],
    ['200 bytes, 256 in flight', 'redis', 'CPU of Redis, µs', { max: 0.2 }],
    ['200 bytes, 1,000 a second', 'redis', 'CPU of Redis, µs'],
    ['200 bytes, 1,000 a second', 'eventLoop', 'CPU on the event loop, µs', { max: 0.7 }],
    ['200 bytes, 1,000 a second', 'node', 'CPU of all threads, µs'],
];

/** From our best case to our worst. */
const CHARTED = [
    '200 bytes, 256 in flight',
    '2 kB, 256 in flight',
    '20 kB, 256 in flight',
    '200 bytes, 16 in flight',
    '200 bytes, 1 in flight',
];

/** The figures of each load. CPU time is for one call, client and service together. */
async function measure(loads, ms, manager, queue) {
    const fleet = await startFleet({ brokers: 3, interval: 1 });
    const echo = await startEcho(fleet, manager, queue);
    const cpu = () => [
        cpuTime(echo.pids),
        cpuTime(echo.pids, pid => [pid]),
        cpuTime(fleet.brokers.map(broker => broker.pid)),
    ];
    const results = {};

    // This warms up the JIT.
    await echo.run({ inFlight: 64, ms: Math.min(ms, 2000) });
    for (const [name, load] of Object.entries(loads)) {
        const before = cpu();
        const result = await echo.run({ ...load, ms });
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
    const { ms, rounds } = readCounts(DEFAULTS);
    const runs = Object.values(SUBJECTS).map(() => []);

    ensureRedis();
    console.log(`Core ${coreVersion}, Node.js ${process.version}. Median of ${rounds} runs\n`);
    while (runs[0].length < rounds) {
        for (const [index, manager] of Object.values(SUBJECTS).entries()) {
            runs[index].push({
                ...(await measure(LOADS, ms, manager)),
                ...(await measure(SAFE_LOADS, ms, manager, SAFE_DELIVERY)),
            });
        }
    }
    const figures = (load, figure) =>
        runs.map(all => Number(median(all.map(one => one[load][figure])).toPrecision(3)));

    printHeader(['load', 'figure', ...Object.keys(SUBJECTS)]);
    ROWS.forEach(([load, figure, label]) =>
        printRow([load, label, ...figures(load, figure).map(one => one.toLocaleString('en'))]),
    );
    if (ms >= DEFAULTS.ms && rounds >= DEFAULTS.rounds) {
        updateChart('calls', {
            note: `three brokers, ${availableParallelism()} cores, core ${coreVersion}`,
            rows: Object.fromEntries(CHARTED.map(load => [load, figures(load, 'rate')])),
            showsRatios: true,
            title: 'Calls a second, by payload and calls in flight',
        });
    }
    console.log();
    for (const [load, figure, label, target] of ROWS.filter(row => row[3])) {
        const [control, ours] = figures(load, figure);

        judge(`${load}, ${label}, against core alone`, ours / control, target);
    }
    const [, ours, redelivering] = figures('200 bytes, 256 in flight', 'rate');

    judge('200 bytes, 256 in flight, redeliver against the default', redelivering / ours, {
        min: 0.7,
    });
}

main().catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
