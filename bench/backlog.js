'use strict';

// Measures the cost of a backlog. A client sends jobs to one broker while no service is running,
// then two services work through them. The second table kills a service that holds the whole
// backlog, and the third uses slow async handlers.
//
//   --largest N   the largest backlog. The others are 10% and 1% of it. Default: 1000000

const { readInfo } = require('../harness/info.js');
const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { BacklogProcess, QUEUE_KEY, waitForHandlers } = require('../harness/backlog.js');
const { coreVersion } = require('../harness/imqueue.js');
const { mustFinish } = require('../harness/must-finish.js');
const { monotonicNow, waitFor } = require('../harness/wait.js');
const { readCounts } = require('./options.js');
const { printHeader, printRow } = require('./report.js');
const { SUBJECTS } = require('../harness/queue-options.js');
const { cpuTime } = require('./usage.js');

const COMPARED = {
    'core alone': SUBJECTS['core alone'],
    'this package': SUBJECTS['this package'],
    'core alone, tuned': SUBJECTS['core alone, tuned'],
    'this package, tuned': SUBJECTS['this package, tuned'],
    'with `concurrency: 1000` and `atLeastOnce`': {
        manager: { atLeastOnce: true, concurrency: 1000 },
    },
};
const LEASES_EVERYTHING = { manager: { atLeastOnce: true, concurrency: 1_000_000 } };

/** Logs every command that takes more than 500 µs. */
const SLOW_LOG = ['--slowlog-log-slower-than', '500', '--slowlog-max-len', '100000'];

const format = (number, digits = 0) =>
    number.toLocaleString('en', { maximumFractionDigits: digits, minimumFractionDigits: digits });

/** Runs `measure` on a new broker that holds `count` messages from a client that's still alive. */
async function withBacklog(subject, count, measure) {
    const fleet = await startFleet({ args: SLOW_LOG, brokers: 1 });
    const [broker] = fleet.brokers;
    const processes = [];
    const start = () =>
        processes[processes.push(new BacklogProcess({ ...subject, brokers: [broker] })) - 1];

    try {
        const client = start();

        await client.call('send', count);
        await waitFor(async () => (await broker.call('LLEN', QUEUE_KEY)) === count, 120_000);
        return await measure({ broker, client, start });
    } finally {
        await Promise.all(processes.map(child => child.kill()));
        await fleet.stop();
    }
}

/** Formats the slowest command as `ms (NAME)`. This includes time that Redis was descheduled. */
async function slowestCommand(broker) {
    const entries = await broker.call('SLOWLOG', 'GET', 100_000);
    const [, , micros, [name]] = entries.toSorted((a, b) => b[2] - a[2])[0] ?? [0, 0, 0, []];

    return name ? `${format(micros / 1000, 1)} (${name.toUpperCase()})` : 'below 0.5';
}

function workOff(subject, count) {
    return withBacklog(subject, count, async ({ broker, client, start }) => {
        const redisBytes = await readInfo(broker, 'used_memory');
        const services = [start(), start()];

        await Promise.all(services.map(service => service.call('stats')));
        const [startedAt, cpuBefore] = [monotonicNow(), cpuTime([broker.pid])];

        await Promise.all(services.map(one => one.call('work', { count, handler: 'uneven' })));
        const stats = await waitForHandlers(services, count);

        return [
            format((monotonicNow() - startedAt) / 1000, 1),
            format((cpuTime([broker.pid]) - cpuBefore) / count, 1),
            format(redisBytes / 1e6),
            (await client.call('stats')).peakMb,
            Math.max(...stats.map(({ peakMb }) => peakMb)),
            await slowestCommand(broker),
        ];
    });
}

function takeOver(count) {
    return withBacklog(LEASES_EVERYTHING, count, async ({ broker, start }) => {
        const [victim, successor] = [start(), start()];

        await victim.call('work', { count, handler: 'hanging' });
        const [{ peakMb }] = await waitForHandlers([victim], count);

        await victim.kill();
        const killedAt = monotonicNow();

        await successor.call('work', { count, handler: 'quick' });
        await waitForHandlers([successor], count);
        return [
            peakMb,
            format((monotonicNow() - killedAt) / 1000, 1),
            await slowestCommand(broker),
        ];
    });
}

function startRate(subject, count) {
    return withBacklog(subject, count, async ({ start }) => {
        const service = start();

        await service.call('work', { count, handler: 'waiting' });
        const [{ firstAt, lastAt }] = await waitForHandlers([service], count);

        return format((1000 * count) / (lastAt - firstAt));
    });
}

async function main() {
    const { largest } = readCounts({ largest: 1_000_000 });
    const [small, medium, waiting] = [100, 10, 50].map(part => Math.ceil(largest / part));

    await ensureRedis();
    console.log(`Core ${coreVersion}, Node.js ${process.version}\n`);
    printHeader([
        'backlog',
        'setup',
        'time (s)',
        'Redis CPU per message (µs)',
        'Redis memory (MB)',
        'client memory (MB)',
        'memory per service (MB)',
        'slowest command (ms)',
    ]);
    for (const count of [small, medium, largest]) {
        for (const [name, subject] of Object.entries(COMPARED)) {
            printRow([format(count), name, ...(await workOff(subject, count))]);
        }
    }
    console.log();
    printHeader([
        'leases',
        'memory of the killed service (MB)',
        'time to rerun all (s)',
        'slowest command (ms)',
    ]);
    for (const count of [small, medium]) {
        printRow([format(count), ...(await takeOver(count))]);
    }
    console.log();
    printHeader([`${format(waiting)} handlers that wait for 1 s`, 'starts per second']);
    for (const [name, subject] of Object.entries(SUBJECTS)) {
        printRow([name, await startRate(subject, waiting)]);
    }
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
