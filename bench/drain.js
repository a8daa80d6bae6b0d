'use strict';

// Times `imq-announcer drain` on a backlog, and compares it with the fastest way Redis itself can
// load the same data. Needs `npm run build:broker`. Exits with 1 if a target is missed.
//
//   --messages N   the size of the backlog. Default: 1000000

const { execFile, execFileSync } = require('node:child_process');
const { randomUUID } = require('node:crypto');
const { readFileSync } = require('node:fs');
const { join } = require('node:path');
const { parseArgs, promisify } = require('node:util');

const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { median } = require('../harness/helpers.js');
const { mustFinish } = require('../harness/must-finish.js');
const { monotonicNow, sleep } = require('../harness/wait.js');
const { printHeader, printRow } = require('./report.js');

const SIDECAR = join(__dirname, '..', 'dist', 'imq-announcer');
const HOUR_MS = 3_600_000;

/** Builds a 200-byte packet. */
const packet = id => JSON.stringify({ id, message: 'x'.repeat(127), from: 'Bench' });
const encode = args =>
    `*${args.length}\r\n${args.map(arg => `$${`${arg}`.length}\r\n${arg}\r\n`).join('')}`;

const BACKLOGS = {
    queued: {
        commands: id => [['LPUSH', 'imq:A', packet(id)]],
        control: 'MIGRATE',
        count: ['LLEN', 'imq:A'],
        maxRatio: 3,
    },
    delayed: {
        commands: (id, delay = Math.round(HOUR_MS * (1 + Math.random()))) => [
            ['ZADD', 'imq:A:delayed', Date.now() + delay, packet(id)],
            ['SET', `imq:A:${id}:ttl`, '', 'PX', delay, 'NX'],
        ],
        control: 'redis-cli --pipe',
        count: ['ZCARD', 'imq:A:delayed'],
        maxRatio: 4,
    },
};

async function seconds(work) {
    const start = monotonicNow();

    await work();
    return (monotonicNow() - start) / 1000;
}

/**
 * Returns the baseline time, the time until every message has moved, and the time until the drain
 * exits, all in seconds, followed by the drain's peak memory in MB.
 */
async function measure({ control, count }, input, messages) {
    const fleet = await startFleet({ brokers: 2, sidecar: SIDECAR });
    const [from, to] = fleet.brokers;
    let controlTime = await seconds(() =>
        execFileSync('redis-cli', ['-p', from.port, '--pipe'], { input }),
    );

    if (control === 'MIGRATE') {
        controlTime = await seconds(() =>
            from.call('MIGRATE', to.host, to.port, 'imq:A', 0, 60_000, 'COPY'),
        );
        await to.call('FLUSHALL');
    }
    const drain = promisify(execFile)(SIDECAR, [
        'drain',
        '--redis',
        from.address,
        '--to',
        to.address,
    ]);
    let peak;
    const times = await Promise.all([
        seconds(async () => {
            while ((await to.call(...count)) < messages) {
                peak =
                    /VmHWM:\s+(\d+)/.exec(
                        readFileSync(`/proc/${drain.child.pid}/status`, 'utf8'),
                    )[1] / 1000;
                await sleep(100);
            }
        }),
        seconds(() => drain),
    ]);

    await fleet.stop();
    return [controlTime, ...times, peak];
}

async function main() {
    const { values } = parseArgs({ options: { messages: { default: '1000000', type: 'string' } } });
    const messages = Number(values.messages);

    if (!Number.isInteger(messages) || messages < 1) {
        throw new Error(`--messages must be a positive integer, got ${values.messages}`);
    }
    ensureRedis();
    console.log(`${messages} messages of 200 bytes. Median of 3\n`);
    printHeader(['messages', 'baseline', 'time to move', 'ratio', 'time to exit', 'peak memory']);
    for (const [name, backlog] of Object.entries(BACKLOGS)) {
        const input = Buffer.concat(
            Array.from({ length: messages }, () =>
                Buffer.from(backlog.commands(randomUUID()).map(encode).join('')),
            ),
        );
        const runs = [];

        while (runs.length < 3) {
            runs.push(await measure(backlog, input, messages));
        }
        const [control, moved, exited, peak] = runs[0].map((_, column) =>
            median(runs.map(run => run[column])).toFixed(1),
        );
        const ratio = median(runs.map(run => run[1] / run[0]));
        const holds = ratio <= backlog.maxRatio;

        printRow([
            name,
            `${backlog.control}: ${control} s`,
            `${moved} s`,
            `${ratio.toFixed(1)} (at most ${backlog.maxRatio}: ${holds ? 'met' : 'MISSED'})`,
            `${exited} s`,
            `${peak} MB`,
        ]);
        process.exitCode ||= Number(!holds);
    }
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
