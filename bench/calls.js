'use strict';

// Calls of a real rpc service: with core alone, with our transport, and over NATS. Client and service
// are two processes, and use three Redis brokers or one NATS server. That needs `nats-server` on the
// PATH. Exits with 1 if a target is missed.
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
const { startNatsServer } = require('../scripts/workload/nats.js');
const { countRequests } = require('../scripts/workload/requests.js');
const { readCounts } = require('./options.js');
const { judge, printHeader, printRow, updateChart } = require('./report.js');
const { cpuTime } = require('./usage.js');

const DEFAULTS = { ms: 3000, rounds: 3 };

/** Core 2.x takes away leases that are in use, each time that this lifetime has passed. */
const SAFE_DELIVERY = { safeDelivery: true, safeDeliveryTtl: 300_000 };

const [CORE, SAFE_CORE, NATS] = ['core alone', 'core with safeDelivery', 'NATS'];
const [OURS, AT_LEAST_ONCE] = ['this package', 'with atLeastOnce'];

const SUBJECTS = {
    [CORE]: {},
    [SAFE_CORE]: { queue: SAFE_DELIVERY },
    [NATS]: {},
    [OURS]: { manager: {} },
    [AT_LEAST_ONCE]: { manager: { atLeastOnce: true } },
    'with all that we recommend': {
        manager: { concurrency: 100, atLeastOnce: true, skipLateCalls: true },
        queue: { callTimeout: 90_000 },
    },
};

const [BUSY, STEADY, QUIET] = ['256 in flight', '1,000 a second', '100 a second'];

/** Large payloads come last, so that their garbage slows down no other load. */
const LOADS = {
    [BUSY]: { inFlight: 256 },
    '16 in flight': { inFlight: 16 },
    '1 in flight': { inFlight: 1 },
    [STEADY]: { rate: 1000 },
    [QUIET]: { rate: 100 },
    '2 kB, 256 in flight': { bytes: 2000, inFlight: 256 },
    '20 kB, 256 in flight': { bytes: 20_000, inFlight: 256 },
    '100 kB, 16 in flight': { bytes: 100_000, inFlight: 16 },
};

/** All but the rate are for one call. CPU time adds up client and service. */
const FIGURES = {
    rate: 'calls a second',
    latency: 'median latency, ms',
    cpu: 'CPU of services and brokers, µs',
    eventLoop: 'CPU on the event loop, µs',
    brokers: 'CPU of the brokers, µs',
    commands: 'commands of Redis',
    roundTrips: 'round trips to Redis',
};

/** The load and the figure of each row. */
const ROWS = [
    ...Object.keys(LOADS).flatMap(load => (LOADS[load].inFlight ? [[load, 'rate']] : [])),
    ['1 in flight', 'latency'],
    [BUSY, 'brokers'],
    [STEADY, 'cpu'],
    [STEADY, 'eventLoop'],
    [QUIET, 'commands'],
    [QUIET, 'roundTrips'],
];

/** The load, the figure, the subject, the subject to divide by, and the target. */
const TARGETS = [
    [BUSY, 'rate', OURS, CORE, { min: 5 }],
    [BUSY, 'rate', OURS, NATS, { min: 1 }],
    [BUSY, 'rate', AT_LEAST_ONCE, SAFE_CORE, { min: 3.5 }],
    [STEADY, 'cpu', AT_LEAST_ONCE, SAFE_CORE, { max: 1.1 }],
    [QUIET, 'commands', OURS, undefined, { max: 5 }],
    [QUIET, 'commands', AT_LEAST_ONCE, undefined, { max: 10 }],
    ['16 in flight', 'rate', OURS, NATS, { min: 0.8 }],
    ['1 in flight', 'latency', OURS, CORE, { max: 1.2 }],
];

/** From our best case to our worst. */
const CHARTED = {
    '200 bytes, 256 in flight': BUSY,
    '2 kB, 256 in flight': '2 kB, 256 in flight',
    '20 kB, 256 in flight': '20 kB, 256 in flight',
    '200 bytes, 16 in flight': '16 in flight',
    '200 bytes, 1 in flight': '1 in flight',
};

const rounded = number => Number(number.toPrecision(3));
const format = number => rounded(number).toLocaleString('en');

/** Runs all loads once, on new brokers. Returns the figures of each load. */
async function measure(name, ms) {
    const servers = await (name === NATS ? startNatsServer() : startFleet({ brokers: 3 }));
    const { brokers = [] } = servers;
    const nats = name === NATS ? servers.address : undefined;
    const echo = await startEcho(brokers, { ...SUBJECTS[name], nats });
    const serverPids = (nats ? [servers] : brokers).map(server => server.pid);
    const usage = async () => ({
        brokers: cpuTime(serverPids),
        cpu: cpuTime([...echo.pids, ...serverPids]),
        eventLoop: cpuTime(echo.pids, pid => [pid]),
        ...(!nats && (await countRequests(brokers))),
    });
    const results = {};

    // This warms up the JIT.
    await echo.run({ inFlight: 64, ms: Math.min(ms, 2000) });
    for (const [load, settings] of Object.entries(LOADS)) {
        const before = await usage();
        const result = await echo.run({ ...settings, ms });

        for (const [figure, after] of Object.entries(await usage())) {
            result[figure] = (after - before[figure]) / result.calls;
        }
        results[load] = result;
    }
    await echo.close();
    await servers.stop();
    return results;
}

/** The median of some runs, and their range. */
function describe(values) {
    const range = `${format(Math.min(...values))} to ${format(Math.max(...values))}`;

    return `${format(median(values))}${values.length > 1 ? ` (${range})` : ''}`;
}

function report(runs, isCharted) {
    const values = (name, load, figure) => runs[name].flatMap(run => run[load][figure] ?? []);
    const middle = (...place) => median(values(...place));

    printHeader(['load', 'figure', ...Object.keys(runs)]);
    for (const [load, figure] of ROWS) {
        const cells = Object.keys(runs).map(name => values(name, load, figure));

        printRow([load, FIGURES[figure], ...cells.map(all => (all[0] ? describe(all) : ''))]);
    }
    if (isCharted) {
        const series = [CORE, OURS, AT_LEAST_ONCE];
        const rates = load => series.map(name => rounded(middle(name, load, 'rate')));

        updateChart('calls', {
            note: `three brokers, ${availableParallelism()} cores, core ${coreVersion}`,
            rows: Object.fromEntries(
                Object.entries(CHARTED).map(([label, load]) => [label, rates(load)]),
            ),
            series: ['core', 'this package', 'with atLeastOnce'],
            showsRatios: true,
            title: 'Calls a second, by payload and calls in flight',
        });
    }
    console.log();
    for (const [load, figure, name, control, target] of TARGETS) {
        const value = middle(name, load, figure) / (control ? middle(control, load, figure) : 1);
        const against = control ? `, against ${control}` : '';

        judge(`${load}, ${FIGURES[figure]}: ${name}${against}`, value, target);
    }
}

async function main() {
    const { ms, rounds } = readCounts(DEFAULTS);
    const runs = Object.fromEntries(Object.keys(SUBJECTS).map(name => [name, []]));

    ensureRedis();
    await startNatsServer().then(
        server => server.stop(),
        error => {
            throw new Error(`install nats-server, as by apt. ${error.message}`);
        },
    );
    console.log(`Core ${coreVersion}, Node.js ${process.version}. Median of ${rounds} runs\n`);
    for (let round = 0; round < rounds; round += 1) {
        for (const name of Object.keys(runs)) {
            runs[name].push(await measure(name, ms));
        }
    }
    report(runs, ms >= DEFAULTS.ms && rounds >= DEFAULTS.rounds);
}

main().catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
