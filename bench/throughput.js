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

/** For each round: the µs of each subject. */
async function cpuPerMessage(brokers) {
    const fleet = await startFleet({ brokers, interval: 1 });
    const children = Object.values(CPU_SUBJECTS).map(options => startProcess(fleet, options));
    const rounds = [];

    for (const broker of fleet.brokers) {
        await waitForReaders(broker, children.length);
    }
    while (rounds.length < 65) {
        rounds.push([]);
        for (const child of children) {
            rounds.at(-1).push(await child.run('cpuPerMessage', 1000));
        }
    }
    await Promise.all(children.map(child => child.kill()));
    await fleet.stop();
    // The first ones warm up the JIT.
    return rounds.slice(25);
}

async function cpu() {
    const ratios = new Map();

    console.log(
        '\nCPU time of Node.js to send and receive a message, in µs. Median of 200 rounds in 5 processes\n',
    );
    printHeader(['brokers', ...Object.keys(CPU_SUBJECTS)]);
    for (const brokers of [3, 100]) {
        const rounds = [];

        // Two processes with the same code differ by up to a tenth, for as long as they live.
        for (let set = 0; set < 5; set += 1) {
            rounds.push(...(await cpuPerMessage(brokers)));
        }
        printRow([
            brokers,
            ...rounds[0].map((_, column) => median(rounds.map(one => one[column])).toFixed(1)),
        ]);
        ratios.set(
            brokers,
            median(rounds.map(([control, routing, , again]) => (2 * routing) / (control + again))),
        );
    }
    console.log();
    ratios.forEach((ratio, brokers) =>
        judge(`routing against discoveryOnly, ${brokers} brokers`, ratio, { max: 1.1 }),
    );
}

function judge(what, ratio, { max = Infinity, min = 0 }) {
    const holds = ratio >= min && ratio <= max;

    console.log(
        `${what}: ${ratio.toFixed(2)} (${min ? `at least ${min}` : `at most ${max}`}: ${holds ? 'holds' : 'MISSED'})`,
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
