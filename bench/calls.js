'use strict';

// Measures calls to a real rpc service with core alone, with this package, and over NATS and JetStream.
// The client and the service are separate processes that use three Redis brokers or one NATS server,
// first over loopback and then with 1 ms added to each round trip. Needs `nats-server` and `cc` on the PATH.
//
//   --rounds N   how many interleaved runs to take the median of. Default: 3
//   --ms N       how long each load lasts. Default: 2000
//
// Takes about 15 minutes, plus any repeats (see steal.js). Exits with 1 if a target is missed.

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { startEcho } = require('../harness/echo.js');
const { coreVersion } = require('../harness/imqueue.js');
const { median } = require('../harness/helpers.js');
const { countRequests } = require('../harness/info.js');
const { mustFinish } = require('../harness/must-finish.js');
const { TUNED } = require('../harness/queue-options.js');
const { startDelayProxy } = require('./delay-proxy.js');
const { readCounts } = require('./options.js');
const { installPeers } = require('./peers/install.js');
const { startNatsServer } = require('./peers/nats.js');
const { describeRuns, judge, printHeader, printRow, reportSteal } = require('./report.js');
const { repeatIfDisturbed } = require('./steal.js');
const { cpuTime } = require('./usage.js');

const DEFAULTS = { ms: 2000, rounds: 3 };

/** Core 2.x revokes active leases whenever this TTL elapses. */
const SAFE_DELIVERY = { safeDelivery: true, safeDeliveryTtl: 300_000 };

const [CORE, TUNED_CORE, SAFE_CORE] = ['core alone', 'core, tuned', 'core, tuned, safeDelivery'];
const [NATS, JETSTREAM] = ['NATS', 'JetStream'];
const [OURS, TUNED_OURS] = ['this package, no options', 'this package, tuned'];
const AT_LEAST_ONCE = 'tuned, with atLeastOnce';
/** The settings from "Limit a service" in docs/production.md. */
const PRODUCTION = 'production settings';

const SUBJECTS = {
    [CORE]: {},
    [OURS]: { manager: {} },
    [TUNED_CORE]: { queue: TUNED },
    [TUNED_OURS]: { manager: {}, queue: TUNED },
    [SAFE_CORE]: { queue: { ...TUNED, ...SAFE_DELIVERY } },
    [AT_LEAST_ONCE]: { manager: { atLeastOnce: true }, queue: TUNED },
    [PRODUCTION]: {
        manager: { concurrency: 50, atLeastOnce: true, skipLateCalls: true },
        queue: { callTimeout: 90_000 },
    },
    [NATS]: { nats: { usesJetStream: false }, queue: TUNED },
    [JETSTREAM]: { nats: { usesJetStream: true }, queue: TUNED },
};

const [BUSY, STEADY, QUIET] = ['256 in flight', '1,000 per second', '100 per second'];
const NETWORK = '1 ms RTT, 256 in flight';

/** Large payloads come last, so their garbage doesn't slow down the other loads. */
const LOADS = {
    [NETWORK]: { inFlight: 256, roundTripMs: 1 },
    '1 ms RTT, 256 in flight, method waits 20 ms': { inFlight: 256, roundTripMs: 1, waitMs: 20 },
    '1 ms RTT, 16 in flight': { inFlight: 16, roundTripMs: 1 },
    '1 ms RTT, 1 in flight': { inFlight: 1, roundTripMs: 1 },
    '1 ms RTT, 2,000 per second': { rate: 2000, roundTripMs: 1 },
    [BUSY]: { inFlight: 256 },
    '16 in flight': { inFlight: 16 },
    '1 in flight': { inFlight: 1 },
    [STEADY]: { rate: 1000 },
    [QUIET]: { rate: 100 },
    '2 kB, 256 in flight': { bytes: 2000, inFlight: 256 },
    '20 kB, 256 in flight': { bytes: 20_000, inFlight: 256 },
    '100 kB, 16 in flight': { bytes: 100_000, inFlight: 16 },
};

/** Everything except the rate is per call. CPU time covers both the client and the service. */
const FIGURES = {
    rate: 'calls per second',
    latency: 'median latency (ms)',
    cpu: 'total CPU per call (µs)',
    eventLoop: 'event loop CPU per call (µs)',
    brokers: 'broker CPU per call (µs)',
    commands: 'Redis commands per call',
    roundTrips: 'Redis round trips per call',
};

/** The load and the figure of each row. */
const ROWS = [
    ...Object.keys(LOADS).flatMap(load => (LOADS[load].inFlight ? [[load, 'rate']] : [])),
    ['1 ms RTT, 2,000 per second', 'latency'],
    ['1 ms RTT, 1 in flight', 'latency'],
    ['1 in flight', 'latency'],
    [BUSY, 'brokers'],
    [STEADY, 'brokers'],
    [STEADY, 'cpu'],
    [STEADY, 'eventLoop'],
    [QUIET, 'commands'],
    [QUIET, 'roundTrips'],
];

/** The load, the figure, the subject, the subject to divide by, and the target. */
const TARGETS = [
    [NETWORK, 'rate', TUNED_OURS, TUNED_CORE, { min: 1.25 }],
    [NETWORK, 'rate', AT_LEAST_ONCE, JETSTREAM, { min: 1 }],
    [BUSY, 'rate', OURS, CORE, { min: 0.9 }],
    [BUSY, 'rate', TUNED_OURS, TUNED_CORE, { min: 1.25 }],
    [BUSY, 'rate', TUNED_OURS, NATS, { min: 1 }],
    [BUSY, 'rate', AT_LEAST_ONCE, SAFE_CORE, { min: 3.5 }],
    [STEADY, 'cpu', AT_LEAST_ONCE, SAFE_CORE, { max: 1.1 }],
    [QUIET, 'commands', OURS, undefined, { max: 5 }],
    [QUIET, 'commands', AT_LEAST_ONCE, undefined, { max: 10 }],
    ['16 in flight', 'rate', TUNED_OURS, NATS, { min: 0.8 }],
    ['1 in flight', 'latency', OURS, CORE, { max: 1.2 }],
];

/** Runs each load that has this round-trip time on fresh brokers. Returns the figures by load. */
async function measure(name, ms, roundTripMs) {
    const { nats, ...subject } = SUBJECTS[name];
    const servers = await (nats ? startNatsServer() : startFleet({ brokers: 3 }));
    const { brokers = [] } = servers;
    const processes = nats ? [servers] : brokers;
    const serverPorts = processes.map(server => server.port);
    const proxy = roundTripMs ? await startDelayProxy(serverPorts, roundTripMs) : undefined;
    const ports = proxy?.ports ?? serverPorts;
    const peer = nats && { ...nats, file: require.resolve('./peers/nats.js'), port: ports[0] };
    const echo = await startEcho(brokers, { ...subject, peer }, ports);
    const serverPids = processes.map(server => server.pid);
    const usage = async () => ({
        brokers: cpuTime(serverPids),
        cpu: cpuTime([...echo.pids, ...serverPids]),
        eventLoop: cpuTime(echo.pids, pid => [pid]),
        ...(!nats && (await countRequests(brokers))),
    });
    const runLoad = async settings => {
        const before = await usage();
        const result = await echo.run({ ...settings, ms });

        for (const [figure, after] of Object.entries(await usage())) {
            result[figure] = (after - before[figure]) / result.calls;
        }
        return result;
    };
    const results = {};

    // Warm up the JIT.
    await echo.run({ inFlight: 256, ms: Math.min(ms, 2000) });
    for (const [load, settings] of Object.entries(LOADS)) {
        if (settings.roundTripMs === roundTripMs) {
            results[load] = await repeatIfDisturbed(() => runLoad(settings));
        }
    }
    await echo.close();
    await proxy?.stop();
    await servers.stop();
    return results;
}

function report(runs) {
    const runsOf = (name, load) => runs[name].map(round => round[load]);

    printHeader(['load', 'metric', ...Object.keys(runs)]);
    for (const [load, figure] of ROWS) {
        const cells = Object.keys(runs).map(name => describeRuns(runsOf(name, load), figure));

        printRow([load, FIGURES[figure], ...cells]);
    }
    reportSteal(runs);
    console.log();
    for (const [load, figure, name, control, target] of TARGETS) {
        // Compare each run with the control's from the same round.
        const ratio = (run, round) =>
            run[figure] / (control ? runs[control][round][load][figure] : 1);
        const value = median(runsOf(name, load).map(ratio));
        const against = control ? ` vs. ${control}` : '';

        judge(`${load}, ${FIGURES[figure]}: ${name}${against}`, value, target);
    }
}

async function main() {
    const { ms, rounds } = readCounts(DEFAULTS);
    const runs = Object.fromEntries(Object.keys(SUBJECTS).map(name => [name, []]));
    const peers = installPeers();

    ensureRedis();
    console.log(
        `Core ${coreVersion}, NATS ${peers.nats}, Node.js ${process.version}. Median of ${rounds} runs.`,
    );
    console.log(
        'Loads use loopback and 200-byte payloads unless noted. RTT is the added round-trip time.\n',
    );
    for (let round = 0; round < rounds; round += 1) {
        for (const name of Object.keys(runs)) {
            runs[name].push({ ...(await measure(name, ms)), ...(await measure(name, ms, 1)) });
        }
    }
    report(runs);
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
