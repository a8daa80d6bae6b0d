'use strict';

// Messages a second through brokers whose CPU is limited, so that they are the limit, and not
// Node.js. Then the CPU time of a sender for each message. The control is `discoveryOnly`: core's
// own round-robin. Draws docs/throughput.svg, and exits with 1 if a target is missed.
//
//   --only scaling|cpu   one of the two parts. `scaling` needs root, for control groups

const { fork } = require('node:child_process');
const { once } = require('node:events');
const { join } = require('node:path');
const { parseArgs } = require('node:util');

const ensureRedis = require('../testing/ensure-redis.js');
const { startFleet } = require('../testing/index.js');
const { limitCpu } = require('../testing/workload/cpu-quota.js');
const { coreVersion } = require('../testing/workload/imqueue.js');
const { waitForReaders } = require('../testing/workload/index.js');
const { median } = require('../testing/workload/median.js');
const { printHeader, printRow, writeChart } = require('./report.js');

/** Of one CPU, for each broker. A fifth of it is the least that Linux allows. */
const SHARE = 0.05;
const WEAK = '2, and one with a fifth of the CPU';
const FLEETS = {
    1: [SHARE],
    2: Array(2).fill(SHARE),
    4: Array(4).fill(SHARE),
    8: Array(8).fill(SHARE),
    [WEAK]: [SHARE, SHARE, SHARE / 5],
};
const SUBJECTS = {
    discoveryOnly: { discoveryOnly: true },
    routing: {},
    redeliver: { redeliver: true },
};

/** The second control shows the noise. */
const CPU_SUBJECTS = { ...SUBJECTS, 'discoveryOnly again': SUBJECTS.discoveryOnly };
/** Two processes with the same code differ by up to a tenth, for as long as they live. */
const CPU_RUNS = 24;

/** Starts throughput-process.js. */
function startProcess(fleet, options) {
    const child = fork(join(__dirname, 'throughput-process.js'), [
        JSON.stringify({ ...options, port: fleet.port }),
    ]);
    const exited = once(child, 'exit');

    return {
        async run(command, argument) {
            child.send({ argument, command });
            const failed = exited.then(() => Promise.reject(new Error('a sender has exited')));

            return (await Promise.race([once(child, 'message'), failed]))[0];
        },
        kill: () => child.kill('SIGKILL') && exited,
    };
}

async function messagesPerSecond(shares, options) {
    const fleet = await startFleet({ brokers: shares.length, interval: 1 });
    const child = startProcess(fleet, options);

    await Promise.all(fleet.brokers.map(broker => waitForReaders(broker, 1)));
    const limits = fleet.brokers.map((broker, index) => limitCpu(broker.pid, shares[index]));

    try {
        if (limits[0].how === 'signals') {
            throw new Error('cannot make a control group. Run it as root, or with --only cpu');
        }
        return await child.run('messagesPerSecond', 500 * shares.length);
    } finally {
        limits.forEach(limit => limit.release());
        await child.kill();
        await fleet.stop();
    }
}

async function scaling() {
    const samples = Object.keys(FLEETS).map(() => Object.keys(SUBJECTS).map(() => []));

    console.log(
        `\nMessages a second. Each broker has ${100 * SHARE} % of a CPU. Median of 3; this takes 6 minutes\n`,
    );
    // In turns, so that other work of the machine slows down all of them.
    for (let round = 0; round < 3; round += 1) {
        for (const [row, shares] of Object.values(FLEETS).entries()) {
            for (const [column, options] of Object.values(SUBJECTS).entries()) {
                samples[row][column].push(await messagesPerSecond(shares, options));
            }
        }
    }
    const rows = Object.keys(FLEETS).map((name, row) => [name, samples[row].map(median)]);
    const routed = Object.fromEntries(rows.map(([name, [, rate]]) => [name, rate]));
    const title = `Messages a second, by the number of brokers (${100 * SHARE} % of a CPU each, core ${coreVersion})`;

    printHeader(['brokers', ...Object.keys(SUBJECTS)]);
    rows.forEach(([name, rates]) => printRow([name, ...rates]));
    writeChart(join(__dirname, '..', 'docs', 'throughput.svg'), {
        rows,
        series: Object.keys(SUBJECTS),
        title,
    });
    judge('4 brokers against 1', routed[4] / routed[1], { min: 3.5 });
    judge('with a weak third broker against 2', routed[WEAK] / routed[2], { min: 0.9 });
}

/** The µs of each subject, in new processes. `first` takes the first turn, since the order may matter. */
async function cpuPerMessage(fleet, first) {
    const subjects = Object.values(CPU_SUBJECTS).map(options => ({ options, samples: [] }));
    const inTurn = [...subjects.slice(first), ...subjects.slice(0, first)];
    const children = inTurn.map(({ options }) => startProcess(fleet, options));

    for (const broker of fleet.brokers) {
        await waitForReaders(broker, children.length);
    }
    // This warms up the JIT.
    await Promise.all(children.map(child => child.run('cpuPerMessage', 20_000)));
    for (let round = 0; round < 30; round += 1) {
        for (const [index, child] of children.entries()) {
            inTurn[index].samples.push(await child.run('cpuPerMessage', 500));
        }
    }
    await Promise.all(children.map(child => child.kill()));
    return subjects.map(({ samples }) => median(samples));
}

/** The mean, and about its 95 % confidence interval: two standard errors. */
function estimate(values) {
    const mean = values.reduce((sum, one) => sum + one) / values.length;
    const squares = values.reduce((sum, one) => sum + (one - mean) ** 2, 0);

    return { error: 2 * Math.sqrt(squares / (values.length - 1) / values.length), mean };
}

async function cpu() {
    const names = Object.keys(CPU_SUBJECTS);
    const costs = [];

    console.log(
        `\nCPU time of Node.js to send and receive a message, in µs. Mean of ${CPU_RUNS} runs; this takes 12 minutes\n`,
    );
    printHeader(['brokers', ...names, 'cost of routing']);
    for (const brokers of [3, 100]) {
        const fleet = await startFleet({ brokers, interval: 1 });
        const runs = [];

        while (runs.length < CPU_RUNS) {
            runs.push(await cpuPerMessage(fleet, runs.length % names.length));
        }
        await fleet.stop();
        const cost = estimate(
            runs.map(([control, routing, , again]) => (2 * routing) / (control + again)),
        );

        costs.push(cost);
        printRow([
            brokers,
            ...names.map((_, column) => estimate(runs.map(run => run[column])).mean.toFixed(1)),
            `${(100 * (cost.mean - 1)).toFixed(1)} ± ${(100 * cost.error).toFixed(1)} %`,
        ]);
    }
    const [few, many] = costs;

    console.log();
    judge('routing against discoveryOnly, 3 brokers', few.mean, { max: 1.1 });
    judge('routing against discoveryOnly, 100 brokers', many.mean, { max: 1.1 });
    judge(
        'growth from 3 to 100 brokers, beyond the noise',
        many.mean - few.mean - Math.hypot(few.error, many.error),
        { max: 0 },
    );
}

function judge(what, ratio, { max = Infinity, min = -Infinity }) {
    const holds = ratio >= min && ratio <= max;

    console.log(
        `${what}: ${ratio.toFixed(2)} (${min > 0 ? `at least ${min}` : `at most ${max}`}: ${holds ? 'holds' : 'MISSED'})`,
    );
    process.exitCode ||= Number(!holds);
}

async function main() {
    const { only } = parseArgs({ options: { only: { type: 'string' } } }).values;
    const parts = [scaling, cpu].filter(part => !only || part.name === only);

    if (parts.length === 0) {
        throw new Error(`--only must be scaling or cpu, got ${only}`);
    }
    ensureRedis();
    console.log(`Core ${coreVersion}`);
    for (const part of parts) {
        await part();
    }
}

main().catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
