'use strict';

// Measures what the safe defaults cost in jobs per second, on three brokers. Needs `cc` on the PATH.
// Exits with 1 if we read a backlog at less than 0.9 of core's rate with the same options.
//
//   --rounds N   how many interleaved runs to take the median of. Default: 7
//   --ms N       how long each load lasts. Default: 1500

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { CommandProcess } = require('../harness/command-process.js');
const { median, times } = require('../harness/helpers.js');
const { coreVersion } = require('../harness/imqueue.js');
const { mustFinish } = require('../harness/must-finish.js');
const { TUNED } = require('../harness/queue-options.js');
const { startDelayProxy } = require('./delay-proxy.js');
const { readCounts } = require('./options.js');
const { describeRuns, judge, printHeader, printRow } = require('./report.js');
const { repeatIfDisturbed } = require('./steal.js');

const SUBJECTS = {
    'core alone': {},
    'this package': { manager: {} },
    'core, tuned': { queue: TUNED },
    'this package, tuned': { manager: {}, queue: TUNED },
    'with `concurrency: 100`': { manager: { concurrency: 100 } },
};

/** @type {{ title: string, roundTripMs: number, burst?: number }[]} */
const LOADS = [
    { roundTripMs: 1, title: 'reading a backlog, 1 ms RTT' },
    { roundTripMs: 0, title: 'reading a backlog, loopback' },
    { burst: 1, roundTripMs: 0, title: 'awaiting each `send()`, loopback' },
    { burst: 256, roundTripMs: 0, title: 'awaiting 256 sends with `Promise.all`, loopback' },
];

/** Jobs per broker, for each millisecond of reading. That's enough for 600,000 per second. */
const BACKLOG_PER_MS = 200;
/** Gives the connections time to open, and the JIT time to warm up. */
const WARM_UP_MS = 300;
const JOB = { text: 'x'.repeat(180) };

/** @type {(broker: { call: Function }, count: number) => Promise<unknown>} */
function fill(broker, count) {
    const script = `for id = 1, ARGV[1] do redis.call('LPUSH', KEYS[1], ARGV[2]:format(id)) end`;
    const packet = JSON.stringify({ from: 'Sender', id: '%d', message: JOB });

    return broker.call('EVAL', script, 1, 'imq:Jobs', count, packet);
}

/** @type {(subject: object, load: (typeof LOADS)[0], ms: number) => Promise<{ rate: number }>} */
async function measure(subject, { burst, roundTripMs }, ms) {
    const fleet = await startFleet({ brokers: 3 });
    const ports = fleet.brokers.map(({ port }) => port);
    const proxy = roundTripMs ? await startDelayProxy(ports, roundTripMs) : undefined;
    const settings = { ports: proxy?.ports ?? ports, subject, warmUpMs: WARM_UP_MS };
    const child = new CommandProcess(require.resolve('./defaults-process.js'), settings);

    try {
        if (burst) {
            return { rate: await child.call('send', { burst, job: JOB, ms }) };
        }
        await Promise.all(
            fleet.brokers.map(broker => fill(broker, BACKLOG_PER_MS * (WARM_UP_MS + ms))),
        );
        return { rate: await child.call('read', ms) };
    } finally {
        await Promise.all([child.kill(), proxy?.stop(), fleet.stop()]);
    }
}

async function main() {
    const { ms, rounds } = readCounts({ ms: 1500, rounds: 7 });
    const subjects = Object.values(SUBJECTS);
    const ratios = [];

    ensureRedis();
    console.log(`Core ${coreVersion}, Node.js ${process.version}. Median of ${rounds} runs.\n`);
    printHeader(['jobs per second', ...Object.keys(SUBJECTS)]);
    for (const load of LOADS) {
        const runs = times(subjects.length, () => []);

        for (let round = 0; round < rounds; round += 1) {
            for (const [index, subject] of subjects.entries()) {
                runs[index].push(await repeatIfDisturbed(() => measure(subject, load, ms)));
            }
        }
        printRow([load.title, ...runs.map(results => describeRuns(results, 'rate'))]);
        if (!load.burst) {
            const ratio = (core, ours) => median(ours.map(({ rate }, at) => rate / core[at].rate));

            ratios.push([load.title, ratio(runs[0], runs[1])]);
            ratios.push([`${load.title}, tuned`, ratio(runs[2], runs[3])]);
        }
    }
    console.log();
    ratios.forEach(([title, ratio]) => judge(`${title}, vs. core`, ratio, { min: 0.9 }));
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
