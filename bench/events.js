'use strict';

// Measures events per second from one publisher process to one subscriber process, with core and
// this package on three brokers, and with one NATS server. Needs `nats-server` and `cc` on the PATH.
// Exits with 1 if this package is slower than core, or less than twice as fast with 64 small events
// in flight on loopback.
//
//   --rounds N   how many interleaved runs to take the median of. Default: 5
//   --ms N       how long each load lasts. Default: 1500

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { CommandProcess } = require('../harness/command-process.js');
const { median, times } = require('../harness/helpers.js');
const { coreVersion } = require('../harness/imqueue.js');
const { mustFinish } = require('../harness/must-finish.js');
const { startDelayProxy } = require('./delay-proxy.js');
const { readCounts } = require('./options.js');
const { installPeers } = require('./peers/install.js');
const { startNatsServer } = require('./peers/nats.js');
const { describeRuns, judge, printHeader, printRow } = require('./report.js');
const { repeatIfDisturbed } = require('./steal.js');

const SYSTEMS = { core: 'core alone', ours: 'this package', nats: 'NATS' };

/** @typedef {{ bytes: number, inFlight: number, roundTripMs: number, goal?: number }} Load */

/** `goal` is the least multiple of core's rate, which defaults to 1. @type {Load[]} */
const LOADS = [
    { bytes: 200, inFlight: 64, roundTripMs: 0, goal: 2 },
    { bytes: 200, inFlight: 1, roundTripMs: 0 },
    { bytes: 20_000, inFlight: 64, roundTripMs: 0 },
    { bytes: 20_000, inFlight: 1, roundTripMs: 0 },
    { bytes: 200, inFlight: 64, roundTripMs: 1 },
    { bytes: 200, inFlight: 1, roundTripMs: 1 },
    { bytes: 20_000, inFlight: 64, roundTripMs: 1 },
    { bytes: 20_000, inFlight: 1, roundTripMs: 1 },
];

/** Gives the JIT time to warm up. */
const WARM_UP_MS = 500;

function describeLoad(/** @type {Load} */ { bytes, inFlight, roundTripMs }) {
    const network = roundTripMs ? `${roundTripMs} ms RTT` : 'loopback';

    return `${network}, ${bytes < 1000 ? `${bytes} B` : `${bytes / 1000} kB`}, ${inFlight} in flight`;
}

/** @type {(system: string) => Promise<{ ports: number[], stop(): Promise<unknown> }>} */
async function startBrokers(system) {
    if (system === 'nats') {
        const { port, stop } = await startNatsServer();

        return { ports: [port], stop };
    }
    const fleet = await startFleet({ brokers: 3 });

    return { ports: fleet.brokers.map(({ port }) => port), stop: () => fleet.stop() };
}

/** @type {(system: string, load: Load, ms: number) => Promise<{ rate: number }>} */
async function measure(system, { bytes, inFlight, roundTripMs }, ms) {
    const brokers = await startBrokers(system);
    const proxy = roundTripMs ? await startDelayProxy(brokers.ports, roundTripMs) : undefined;
    const settings = { ports: proxy?.ports ?? brokers.ports, system };
    const script = require.resolve('./events-process.js');
    const [publisher, subscriber] = times(2, () => new CommandProcess(script, settings));

    try {
        await subscriber.call('subscribe');
        await publisher.call('startPublishing', { bytes, inFlight });
        await subscriber.call('measure', WARM_UP_MS);
        return { rate: await subscriber.call('measure', ms) };
    } finally {
        await Promise.all([publisher.kill(), subscriber.kill(), proxy?.stop(), brokers.stop()]);
    }
}

async function main() {
    const { ms, rounds } = readCounts({ ms: 1500, rounds: 5 });
    const { nats } = installPeers();
    const verdicts = [];

    ensureRedis();
    console.log(
        `Core ${coreVersion}, NATS ${nats}, Node.js ${process.version}. Median of ${rounds} runs.\n`,
    );
    printHeader(['events received per second', ...Object.values(SYSTEMS)]);
    for (const load of LOADS) {
        const runs = Object.keys(SYSTEMS).map(() => []);

        for (let round = 0; round < rounds; round += 1) {
            for (const [index, system] of Object.keys(SYSTEMS).entries()) {
                runs[index].push(await repeatIfDisturbed(() => measure(system, load, ms)));
            }
        }
        printRow([describeLoad(load), ...runs.map(results => describeRuns(results, 'rate'))]);
        const [core, ours] = runs;

        verdicts.push({ load, ratio: median(ours.map(({ rate }, at) => rate / core[at].rate)) });
    }
    console.log();
    for (const { load, ratio } of verdicts) {
        judge(`${describeLoad(load)}, vs. core`, ratio, { min: load.goal ?? 1 });
    }
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
