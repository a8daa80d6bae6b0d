'use strict';

// Compares the cost of handling heartbeats in core's manager and ours. Requires cargo.
//
//   --only NAME    startup, heartbeats, flood or forged
//   --trials N     how many interleaved runs to take the median of. Default: 3

const { execFile, execFileSync } = require('node:child_process');
const { createHash } = require('node:crypto');
const { mkdtempSync, readFileSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join, resolve } = require('node:path');
const { pathToFileURL } = require('node:url');
const { parseArgs, promisify } = require('node:util');

const { freePort } = require('../lib/testing/ports.js');
const { corePath } = require('../harness/imqueue.js');
const { median, silentLogger } = require('../harness/helpers.js');
const { sleep, waitFor } = require('../harness/wait.js');
const { printHeader, printRow } = require('./report.js');

const ROOT = join(__dirname, '..');
const SENDER = resolve(ROOT, process.env.CARGO_TARGET_DIR ?? 'target', 'release/examples/flood');
const MANAGERS = { core: corePath, ours: join(ROOT, 'index.js') };
const [BROKERS, FLOOD_RATE, SECONDS] = [1000, 100_000, 10];

/** Each scenario resolves with its measurements, keyed by row title. */
const SCENARIOS = {
    async startup({ listen, send }) {
        const sending = send('heartbeats:1', 5000, 2);
        await sleep(500);
        const start = process.hrtime.bigint();
        const end = await new Promise(done => listen({}, () => done(process.hrtime.bigint())));
        await sending;

        return { 'startup time (ms)': Number(end - start) / 1e6 };
    },

    async heartbeats({ listen, send }) {
        const { servers, wakeups } = listen();
        await sleep(1500);
        const idle = await cpuTime(() => sleep(SECONDS * 1000));
        const sending = send(`heartbeats:${BROKERS}`, BROKERS, SECONDS + 4);
        await waitFor(() => servers.size === BROKERS);
        await sleep(1000);
        const before = wakeups();
        const busy = await cpuTime(() => sleep(SECONDS * 1000));
        const calls = wakeups() - before;
        await sending;

        return {
            '1,000 brokers: CPU time above idle (ms/s)': (busy - idle) / SECONDS,
            '1,000 brokers: calls into JavaScript in 10 s': calls,
        };
    },

    async flood(trial) {
        trial.listen();
        await trial.send(`heartbeats:${BROKERS}`, BROKERS, 3);

        return measureFlood('flood', `heartbeats:${BROKERS}`, trial);
    },

    async forged(trial) {
        const key = 'the-key-of-this-benchmark';
        const directory = mkdtempSync(join(tmpdir(), 'imqueue-bench-'));
        const keyFile = join(directory, 'keys');
        process.once('exit', () => rmSync(directory, { recursive: true }));
        writeFileSync(keyFile, key);
        const { manager } = trial.listen({ keyFile });
        await waitFor(() => manager.listening);
        const keyId = createHash('sha256').update(key).digest('hex').slice(0, 4);

        return {
            ...(await measureFlood('forged', `bad-signature:${keyId}`, trial)),
            'forged: signatures checked/s':
                manager.stats().discovery.unauthenticated.badSignature / SECONDS,
        };
    },
};

async function measureFlood(title, kind, { port, send }) {
    const before = kernelDrops(port);
    let sent;
    const cpu = await cpuTime(async () => {
        sent = await send(kind, FLOOD_RATE, SECONDS);
        // Let the listener finish reading what the socket has buffered.
        await sleep(1000);
    });

    return {
        [`${title}: datagrams sent/s`]: sent / SECONDS,
        [`${title}: packet loss (%)`]: (100 * (kernelDrops(port) - before)) / sent,
        [`${title}: CPU time (ms/s)`]: cpu / SECONDS,
    };
}

/** Returns the CPU time that all threads use during `work`, in ms. */
async function cpuTime(work) {
    const before = process.cpuUsage();
    await work();
    const { system, user } = process.cpuUsage(before);

    return (system + user) / 1000;
}

function kernelDrops(port) {
    const [, ...sockets] = readFileSync('/proc/net/udp', 'utf8').trim().split('\n');

    return sockets
        .map(line => line.trim().split(/\s+/))
        .filter(([, local]) => parseInt(local.split(':')[1], 16) === port)
        .reduce((sum, fields) => sum + Number(fields.at(-1)), 0);
}

async function runTrial(scenario, name) {
    const loaded = await import(pathToFileURL(MANAGERS[name]));
    const Manager = loaded.UDPClusterManager ?? loaded.default.UDPClusterManager;
    const port = await freePort();

    function listen(options, onAdd) {
        const manager = new Manager({
            port,
            ...(name === 'ours' && { logger: silentLogger }),
            ...options,
        });
        const servers = new Map();
        // Core calls `find` for each heartbeat.
        let finds = 0;
        manager.init({
            add(server) {
                servers.set(server.id, server);
                onAdd?.();
                return server;
            },
            find({ id }) {
                finds += 1;
                return servers.get(id);
            },
            remove: ({ id }) => servers.delete(id),
        });

        return { manager, servers, wakeups: () => manager.stats?.().discovery.wakeups ?? finds };
    }

    async function send(kind, rate, seconds) {
        const args = [kind, `127.255.255.255:${port}`, rate, seconds].map(String);

        return JSON.parse((await promisify(execFile)(SENDER, args)).stdout).sent;
    }

    console.log(JSON.stringify(await SCENARIOS[scenario]({ listen, port, send })));
    process.exit();
}

function compare(scenario, trials) {
    const results = { core: [], ours: [] };
    for (let trial = 0; trial < trials; trial += 1) {
        // Core doesn't check signatures.
        for (const name of scenario === 'forged' ? ['ours'] : ['core', 'ours']) {
            const args = [__filename, '--only', scenario, '--child', name];
            results[name].push(
                JSON.parse(execFileSync(process.execPath, args, { timeout: 120_000 })),
            );
        }
    }
    for (const title of Object.keys(results.ours[0])) {
        const cell = all => (all.length > 0 ? median(all.map(one => one[title])).toFixed(1) : '-');
        printRow([title, cell(results.core), cell(results.ours)]);
    }
}

const { child, only, trials } = parseArgs({
    options: {
        child: { type: 'string' },
        only: { type: 'string' },
        trials: { type: 'string', default: '3' },
    },
}).values;
const scenarios = Object.keys(SCENARIOS).filter(name => !only || name === only);

if (scenarios.length === 0 || !(trials >= 1)) {
    console.error(`Options: --only ${Object.keys(SCENARIOS).join('|')}, --trials N`);
    process.exitCode = 2;
} else if (child) {
    runTrial(only, child);
} else {
    const build = ['build', '--release', '--locked', '-p', 'imqueue-udp', '--example', 'flood'];
    execFileSync('cargo', build, { cwd: ROOT });
    printHeader(['', "core's manager", 'this package']);
    scenarios.forEach(scenario => compare(scenario, Number(trials)));
}
