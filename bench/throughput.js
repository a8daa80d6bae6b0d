'use strict';

// Measures messages per second through CPU-limited brokers, so that Redis is the bottleneck rather
// than Node.js. The baseline is `discoveryOnly`, which uses core's round-robin. Needs root for
// cgroups. Exits with 1 if a target is missed.

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { CommandProcess } = require('../harness/command-process.js');
const { limitCpu } = require('../harness/cpu-quota.js');
const { coreVersion } = require('../harness/imqueue.js');
const { waitForReaders } = require('../harness/index.js');
const { median } = require('../harness/helpers.js');
const { mustFinish } = require('../harness/must-finish.js');
const { judge, printHeader, printRow } = require('./report.js');

/** Each broker's share of one CPU. The weak broker gets a fifth of it, Linux's minimum. */
const SHARE = 0.05;
/** Per broker. A throttled broker sleeps for 95 ms at a time, and the others must stay busy. */
const IN_FLIGHT = 4000;
const WEAK = '2, plus one with a fifth of the CPU';
const FLEETS = {
    1: [SHARE],
    2: Array(2).fill(SHARE),
    4: Array(4).fill(SHARE),
    8: Array(8).fill(SHARE),
    [WEAK]: [SHARE, SHARE, SHARE / 5],
};
/** The queue is tuned in all of them. */
const SUBJECTS = {
    discoveryOnly: { discoveryOnly: true },
    'this package': {},
    'with atLeastOnce': { atLeastOnce: true, concurrency: 1000 },
};

async function messagesPerSecond(shares, options) {
    const fleet = await startFleet({ brokers: shares.length, interval: 1 });
    const settings = { ...options, port: fleet.port };
    const child = new CommandProcess(require.resolve('./throughput-process.js'), settings);

    await Promise.all(fleet.brokers.map(broker => waitForReaders(broker, 1)));
    const limits = fleet.brokers.map((broker, index) => limitCpu(broker.pid, shares[index]));

    try {
        if (limits[0].how === 'signals') {
            throw new Error('cannot create a cgroup. Run this benchmark as root');
        }
        return await child.call('messagesPerSecond', IN_FLIGHT * shares.length);
    } finally {
        limits.forEach(limit => limit.release());
        await child.kill();
        await fleet.stop();
    }
}

async function main() {
    ensureRedis();
    const samples = Object.keys(FLEETS).map(() => Object.keys(SUBJECTS).map(() => []));

    console.log(
        `Core ${coreVersion}. Messages per second. Each broker has ${100 * SHARE}% of a CPU. Median of 3; this takes 6 minutes\n`,
    );
    // Interleave the setups, so that background load affects them all equally.
    for (let round = 0; round < 3; round += 1) {
        for (const [row, shares] of Object.values(FLEETS).entries()) {
            for (const [column, options] of Object.values(SUBJECTS).entries()) {
                samples[row][column].push(await messagesPerSecond(shares, options));
            }
        }
    }
    const rows = Object.keys(FLEETS).map((name, row) => [name, samples[row].map(median)]);
    const routed = Object.fromEntries(rows.map(([name, [, rate]]) => [name, rate]));

    printHeader(['brokers', ...Object.keys(SUBJECTS)]);
    rows.forEach(([name, rates]) => printRow([name, ...rates]));
    console.log();
    judge('4 brokers vs. 1', routed[4] / routed[1], { min: 3.5 });
    judge('2 brokers plus a weak one vs. 2', routed[WEAK] / routed[2], { min: 0.9 });
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
