'use strict';

// Times the CLI's commands, the dashboard's data, `stats()` and `/metrics`, at a usual size and at
// ten times that. There are three brokers, each 1 ms away. Needs `cc` on the PATH.
//
//   --queues N   the usual number of queues. There are ten times as many dead letters. Default: 100
//   --rounds N   how many runs to take the median of. Default: 3

const { execFile, spawn } = require('node:child_process');
const { once } = require('node:events');
const { promisify } = require('node:util');

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { DEAD_SUFFIX, REASONS_SUFFIX } = require('../lib/cli/fleet/keys.js');
const { serveProbes } = require('../lib/probes/index.js');
const { startFleet } = require('../lib/testing/index.js');
const { freePort } = require('../lib/testing/ports.js');
const { median, times } = require('../harness/helpers.js');
const { core } = require('../harness/imqueue.js');
const { mustFinish } = require('../harness/must-finish.js');
const { queueOptions } = require('../harness/queue-options.js');
const { sleep, waitFor } = require('../harness/wait.js');
const { startDelayProxy } = require('./delay-proxy.js');
const { readCounts } = require('./options.js');
const { printHeader, printRow, rounded } = require('./report.js');

const CLI = require.resolve('../lib/cli/index.js');
const LETTERS_PER_QUEUE = 10;
/** The dashboard keeps a page until its next poll. */
const CACHE_EXPIRY_MS = 1500;

/** Replaces the dead letters and reasons of the queue `Failed`, which has no consumer. */
function addDeadLetters(/** @type {{ call: Function }} */ broker, /** @type {number} */ count) {
    const script = `redis.call('DEL', unpack(KEYS))
        for id = 1, ARGV[1] do
            redis.call('LPUSH', KEYS[2], ARGV[2]:format(id))
            redis.call('HSET', KEYS[3], redis.sha1hex(ARGV[2]:format(id)), ARGV[3]:format(id))
        end`;
    const keys = ['', DEAD_SUFFIX, REASONS_SUFFIX].map(suffix => `imq:Failed${suffix}`);
    const packet = '{"id":"0b9e7c52-3f41-4d6a-9c1e-%012d","message":{"order":1},"from":"Shop"}';
    const reason = JSON.stringify({
        attempts: 5,
        cause: 'error',
        error: { message: 'order %d was not found', name: 'Error' },
        time: Date.now(),
    });

    return broker.call('EVAL', script, keys.length, ...keys, count, packet, reason);
}

/** Resolves with a page's text. */
async function get(/** @type {number} */ port, /** @type {string} */ path) {
    const response = await fetch(`http://127.0.0.1:${port}${path}`);

    if (!response.ok) {
        throw new Error(`${path} returned ${response.status}`);
    }
    return response.text();
}

/** @type {(queueCount: number, rounds: number) => Promise<Record<string, number>>} */
async function measure(queueCount, rounds) {
    const fleet = await startFleet({ brokers: 3 });
    const proxy = await startDelayProxy(
        fleet.brokers.map(({ port }) => port),
        1,
    );
    const list = ['--brokers', proxy.ports.map(port => `127.0.0.1:${port}`).join()];
    const options = queueOptions({ manager: { atLeastOnce: true } }, fleet.brokers);
    const [manager] = options.clusterManagers ?? [];
    const [probePort, dashboardPort] = [await freePort(), await freePort()];
    const probes = serveProbes(manager).listen(probePort, '127.0.0.1');
    const letterCount = queueCount * LETTERS_PER_QUEUE;
    /** @type {Record<string, number>} */
    const results = {};
    let dashboard;

    /** @type {(title: string, run: () => unknown, prepare?: () => unknown) => Promise<void>} */
    async function time(title, run, prepare = () => {}) {
        const durations = [];

        while (durations.length < rounds) {
            await prepare();
            const startedAt = performance.now();

            await run();
            durations.push(performance.now() - startedAt);
        }
        results[title] = median(durations);
    }

    /** @type {(command: string, ...rest: (string | number)[]) => Promise<void>} */
    function timeCommand(command, ...rest) {
        const args = [CLI, ...command.split(' '), ...rest.map(String), ...list];
        const run = () => promisify(execFile)(process.execPath, args, { maxBuffer: Infinity });
        // `doctor` fails if there are dead letters.
        const count = command === 'doctor' ? 0 : letterCount;

        return time(`\`${command}\``, run, () => addDeadLetters(fleet.brokers[0], count));
    }

    try {
        // `Failed` is the last queue.
        await Promise.all(
            times(queueCount - 1, (/** @type {number} */ number) =>
                new core.ClusteredRedisQueue(`Queue${number}`, options)
                    .on('message', () => {})
                    .start(),
            ),
        );
        await manager.ready();
        await time('`manager.stats()`', () => manager.stats());
        await time("A service's `/metrics`", () => get(probePort, '/metrics'));
        for (const command of [
            'brokers',
            'queues',
            'doctor',
            'requeue Failed',
            'discard Failed --all',
        ]) {
            await timeCommand(command);
        }
        await timeCommand('dead-letters', '--limit', letterCount);
        await timeCommand('dead-letters --json', '--limit', letterCount);

        const serve = [CLI, 'serve', '--http', `127.0.0.1:${dashboardPort}`, ...list];

        dashboard = spawn(process.execPath, serve, { stdio: ['ignore', 'pipe', 'inherit'] });
        await once(dashboard.stdout, 'data');
        await waitFor(() => get(dashboardPort, '/queues.json').catch(() => false));
        for (const path of ['/fleet.json', '/metrics', '/queues.json']) {
            const run = () => get(dashboardPort, path);

            await time(`The dashboard's \`${path}\``, run, () => sleep(CACHE_EXPIRY_MS));
        }
        return results;
    } finally {
        dashboard?.kill();
        probes.close();
        await manager.shutdown();
        await Promise.all([proxy.stop(), fleet.stop()]);
    }
}

async function main() {
    const { queues, rounds } = readCounts({ queues: 100, rounds: 3 });
    const sizes = [queues, 10 * queues];
    const columns = [];

    ensureRedis();
    for (const size of sizes) {
        columns.push(await measure(size, rounds));
    }
    printHeader([
        'milliseconds',
        ...sizes.map(size => `${size} queues, ${size * LETTERS_PER_QUEUE} dead letters`),
    ]);
    for (const title of Object.keys(columns[0])) {
        printRow([title, ...columns.map(column => rounded(column[title]).toLocaleString('en'))]);
    }
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
