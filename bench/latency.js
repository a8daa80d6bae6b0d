'use strict';

// Measures how long calls wait for a handler, first in a pool of eight processes on 1 and 8 brokers,
// and then in one or two processes whose handlers leave little capacity to spare.
//
// Handlers block the event loop without using the CPU, so a small machine can play a large pool. The
// setups run one at a time, and all get the same calls at the same random intervals.
//
//   --seconds N   how long to measure each cell. Default: 12
//   --brokers N   measure the pool with only this fleet size

const { chance } = require('../harness/helpers.js');
const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { CommandProcess } = require('../harness/command-process.js');
const { coreVersion } = require('../harness/imqueue.js');
const { waitForReaders } = require('../harness/index.js');
const { mustFinish } = require('../harness/must-finish.js');
const { startDelayProxy } = require('./delay-proxy.js');
const { readCounts } = require('./options.js');
const { printHeader, printRow } = require('./report.js');

const PROCESSES = 8;
/** Calls during the warm-up aren't counted. */
const WARM_UP_MS = 2000;

const SETUPS = {
    core: {},
    default: { manager: {} },
    '`atLeastOnce`': { manager: { atLeastOnce: true } },
    '`atLeastOnce`, `concurrency: 1`': { manager: { atLeastOnce: true, concurrency: 1 } },
};

/** `load` is the average number of running handlers per process. */
const WORKLOADS = [
    { awaitMs: 50, load: 0.7, name: 'await 50 ms' },
    { blockMs: 10, load: 0.4, longMs: 1000, longShare: 0.02, name: 'block 10 ms, 2% block 1 s' },
    { awaitMs: 2, blockMs: 70, load: 0.7, name: 'await 2 ms, then block 70 ms' },
    ...[20, 70, 200].map(blockMs => ({ blockMs, load: 0.85, name: `block ${blockMs} ms` })),
    { blockMs: 200, load: 0.5, name: 'block 200 ms' },
];

/**
 * These show any time that's lost between two handlers. `otherMs` is other work in every event loop
 * turn. A `burst` is that many calls at once, every second.
 */
const TIGHT_WORKLOADS = [
    {
        blockMs: 45,
        brokers: 3,
        load: 0.585,
        name: 'block 45 ms, and 60 ms of other work per turn',
        otherMs: 60,
        processes: 1,
        roundTripMs: 1,
    },
    {
        blockMs: 45,
        brokers: 3,
        load: 0.8,
        name: 'block 45 ms, 80% load',
        processes: 2,
        roundTripMs: 20,
    },
    {
        blockMs: 20,
        brokers: 1,
        load: 0.8,
        name: 'block 20 ms, 80% load',
        processes: 1,
        roundTripMs: 5,
    },
    {
        blockMs: 5,
        brokers: 3,
        burst: 50,
        name: 'block 5 ms, 50 calls at once',
        processes: 1,
        roundTripMs: 5,
    },
];
const TIGHT_SETUPS = ['core', 'default', '`atLeastOnce`'];

/** Generates Poisson arrivals or bursts, as `{ at, awaitMs, blockMs }`. */
function planCalls(workload, seconds) {
    const { awaitMs = 0, blockMs = 0, burst, load, longMs = 0, longShare = 0 } = workload;
    const meanMs = awaitMs + (1 - longShare) * blockMs + longShare * longMs;
    const meanGap = meanMs / (workload.processes ?? PROCESSES) / load;
    const calls = [];

    for (let at = 0; at < WARM_UP_MS + 1000 * seconds;) {
        const isLong = chance(`long ${calls.length}`) < longShare;

        calls.push({ at, awaitMs, blockMs: isLong ? longMs : blockMs });
        at = burst
            ? 1000 * Math.floor(calls.length / burst)
            : at - meanGap * Math.log(chance(`gap ${calls.length}`));
    }
    return calls;
}

/** Computes the waits for an ideal queue that hands each call to the first free process. */
function idealWaits(calls) {
    const freeAt = Array(PROCESSES).fill(0);

    return calls.map(({ at, blockMs }) => {
        const first = freeAt.indexOf(Math.min(...freeAt));
        const startsAt = Math.max(at, freeAt[first]);

        freeAt[first] = startsAt + blockMs;
        return startsAt - at;
    });
}

function summarize(calls, waits) {
    const sorted = waits.filter((_, index) => calls[index].at >= WARM_UP_MS).sort((a, b) => a - b);
    const percentile = share => Math.round(sorted[Math.floor(share * sorted.length)]);
    const mean = Math.round(sorted.reduce((sum, wait) => sum + wait) / sorted.length);

    return `${mean} / ${percentile(0.99)}`;
}

/**
 * Starts brokers, services and a client, and passes `measure` a function that makes calls and
 * summarizes their waits.
 */
async function withSetup(setup, { brokers: count, otherMs, processes, roundTripMs }, measure) {
    const fleet = await startFleet({ brokers: count });
    const ports = fleet.brokers.map(({ port }) => port);
    const proxy = roundTripMs ? await startDelayProxy(ports, roundTripMs) : undefined;
    const brokers = (proxy?.ports ?? ports).map(port => ({ host: '127.0.0.1', port }));
    const script = require.resolve('./latency-process.js');
    const children = Array.from(
        { length: 1 + processes },
        () => new CommandProcess(script, { ...setup, brokers }),
    );
    const [client, ...services] = children;

    try {
        await Promise.all(services.map(service => service.call('startService', { otherMs })));
        await client.call('startClient');
        await Promise.all(fleet.brokers.map(broker => waitForReaders(broker, children.length)));
        return await measure(async calls =>
            summarize(calls, await client.call('makeCalls', calls, calls.at(-1).at + 120_000)),
        );
    } finally {
        await Promise.all([...children.map(child => child.kill()), proxy?.stop(), fleet.stop()]);
    }
}

async function measurePool(brokers, seconds) {
    const plans = WORKLOADS.map(workload => planCalls(workload, seconds));
    const rows = WORKLOADS.map(({ load, name }, index) => [
        brokers,
        name,
        `${100 * load}%`,
        summarize(plans[index], idealWaits(plans[index])),
    ]);

    for (const setup of Object.values(SETUPS)) {
        await withSetup(setup, { brokers, processes: PROCESSES }, async run => {
            // Discard one run, because V8 does a full GC about 8 s after startup.
            await run(plans[0]);
            for (const [index, calls] of plans.entries()) {
                rows[index].push(await run(calls));
            }
        });
    }
    rows.forEach(row => printRow(row));
}

async function measureTight(workload, seconds) {
    const calls = planCalls(workload, seconds);
    const row = [workload.name, workload.processes, workload.brokers, `${workload.roundTripMs} ms`];

    for (const name of TIGHT_SETUPS) {
        row.push(await withSetup(SETUPS[name], workload, run => run(calls)));
    }
    printRow(row);
}

async function main() {
    const { brokers, seconds } = readCounts({ brokers: 0, seconds: 12 });

    ensureRedis();
    console.log(`Core ${coreVersion}, Node.js ${process.version}. Wait in ms: mean / p99\n`);
    printHeader(['brokers', 'handlers', 'load', 'ideal queue', ...Object.keys(SETUPS)]);
    for (const count of brokers ? [brokers] : [1, 8]) {
        await measurePool(count, seconds);
    }
    console.log();
    printHeader(['handlers', 'processes', 'brokers', 'round trip', ...TIGHT_SETUPS]);
    for (const workload of TIGHT_WORKLOADS) {
        await measureTight(workload, seconds);
    }
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
