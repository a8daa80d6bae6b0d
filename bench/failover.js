'use strict';

// Counts lost and late calls while one of three brokers fails for 12 seconds. A client makes 200
// calls per second to two service processes. Exits with 1 if this package misses a target.
//
//   --bad 2       fail two brokers
//   --list        give our managers a static list instead of heartbeats
//   --only TEXT   run only the faults whose names contain this text
//
// With no options, it updates docs/gain-failover.svg. It drops packets inside its own network
// namespace, so it needs `nft`, `unshare` and `ip`.

const { execFileSync, spawnSync } = require('node:child_process');
const { join } = require('node:path');
const { parseArgs } = require('node:util');

const { countCommand } = require('../harness/info.js');
const ensureRedis = require('../lib/testing/ensure-redis.js');
const { startFleet } = require('../lib/testing/index.js');
const { coreVersion } = require('../harness/imqueue.js');
const { startWorkload, waitForReaders } = require('../harness/index.js');
const { mustFinish } = require('../harness/must-finish.js');
const { monotonicNow, sleep, waitFor } = require('../harness/wait.js');
const { printHeader, printRow, updateChart } = require('./report.js');

const ROOT = join(__dirname, '..');
const RATE = 200;
const FAULT_MS = 12_000;
const LATE_MS = 500;
const RECOVERY_MS = 10_000;

const SUBJECTS = {
    "core's manager": { useCoreManager: true },
    'this package': {},
    'with atLeastOnce': { atLeastOnce: true },
};

/** `run` resolves once the broker recovers. `lost` caps the lost calls without `atLeastOnce`. */
const FAULTS = {
    'is killed': {
        async run(broker) {
            await broker.kill();
            await sleep(FAULT_MS);
            await broker.start();
        },
    },
    'loses power': {
        async run(broker) {
            const restore = await dropTcp(broker);

            await broker.kill();
            await sleep(FAULT_MS);
            restore();
            await broker.start();
        },
    },
    'sends heartbeats but drops TCP': {
        async run(broker) {
            const restore = await dropTcp(broker);

            await sleep(FAULT_MS);
            restore();
        },
    },
    'runs out of memory': {
        lost: 0,
        async run(broker) {
            await broker.call('CONFIG', 'SET', 'maxmemory', 1);
            await sleep(FAULT_MS);
            await broker.call('CONFIG', 'SET', 'maxmemory', 0);
        },
    },
    'is frozen': { run: broker => freeze(broker, FAULT_MS) },
    'stalls repeatedly for 0.7 s': {
        async run(broker) {
            for (let elapsed = 0; elapsed < FAULT_MS; elapsed += 750) {
                await freeze(broker, 700);
                await sleep(50);
            }
        },
    },
    'is killed with 200 calls queued': {
        // These calls are held up on purpose, so none of them count as late.
        hasBacklog: true,
        lost: Infinity,
        async run(broker, { services }) {
            await Promise.all(services.map(service => service.call('stop')));
            await waitFor(async () => (await broker.call('LLEN', 'imq:Calculator')) >= 200);
            await broker.kill();
            await broker.start();
            // With core's manager, `start()` fails until core has reconnected.
            await sleep(3500);
            await Promise.all(services.map(service => service.call('start')));
        },
    },
};

/** The faults in the chart, and their labels. */
const CHARTED = {
    'runs out of memory': 'runs out of memory',
    'loses power': 'loses power',
    'is killed with 200 calls queued': 'dies with a backlog',
};

async function freeze(broker, ms) {
    broker.freeze();
    await sleep(ms);
    broker.resume();
}

/**
 * Drops a broker's TCP traffic, except for the sidecar's, which would be on the same host. Resolves
 * with a function that restores it.
 */
async function dropTcp(broker) {
    const { port } = broker;
    const local = [
        ...(await broker.call('CLIENT', 'LIST')).matchAll(/ addr=\S+:(\d+) .* name=(?!imq:)/g),
    ];
    const spared = `{ ${local.map(([, from]) => from)} }`;
    const rules = `tcp dport ${port} tcp sport != ${spared} drop; tcp sport ${port} tcp dport != ${spared} drop;`;

    execFileSync('nft', [
        `table inet t${port} { chain input { type filter hook input priority 0; ${rules} }; }`,
    ]);
    return () => execFileSync('nft', [`delete table inet t${port}`]);
}

/** Measures how long a broker takes to regain most of its share of the traffic, in ms. */
async function recoveryTime(broker) {
    const start = monotonicNow();
    const hasShare = async () => {
        const before = await countCommand(broker, 'lpush');

        await sleep(250);
        // Each call is two messages, spread across three brokers.
        return (await countCommand(broker, 'lpush')) - before > 0.85 * 0.25 * ((2 * RATE) / 3);
    };

    return waitFor(hasShare, RECOVERY_MS).then(
        () => monotonicNow() - start,
        () => Infinity,
    );
}

async function setUp({ useCoreManager, ...manager }, hasList) {
    const fleet = await startFleet({
        brokers: 3,
        interval: 1,
        sidecar: join(ROOT, 'dist', 'imq-announcer'),
    });
    const workload = await startWorkload({
        manager:
            hasList && !useCoreManager
                ? { ...manager, brokers: fleet.brokers.map(({ address }) => address) }
                : { ...manager, port: fleet.port },
        services: 2,
        slowMs: LATE_MS,
        useCoreManager,
    });

    await Promise.all(fleet.brokers.map(broker => waitForReaders(broker, 3)));
    return { fleet, workload };
}

async function measure(fault, badCount, { fleet, workload }) {
    const bad = fleet.brokers.slice(0, badCount);

    await workload.setRate(RATE);
    await sleep(2000);
    await Promise.all(bad.map(broker => fault.run(broker, workload)));
    const recovery = Math.max(...(await Promise.all(bad.map(recoveryTime))));
    const { duplicates, slow, unanswered } = await workload.finish();

    await workload.close();
    await fleet.stop();
    return {
        late: fault.hasBacklog ? 0 : slow,
        lost: unanswered.length,
        recovery,
        twice: duplicates,
    };
}

function holds({ lost = 10 }, [, plain, redelivered]) {
    return (
        plain.lost <= lost &&
        plain.late <= 30 &&
        plain.twice === 0 &&
        redelivered.lost === 0 &&
        redelivered.twice <= 10 &&
        Math.max(plain.recovery, redelivered.recovery) <= RECOVERY_MS
    );
}

async function compare({ bad = '1', list, only = '' }) {
    const faults = Object.entries(FAULTS).filter(([name]) => name.includes(only));
    const lostBy = {};

    if (faults.length === 0 || !['1', '2'].includes(bad)) {
        throw new Error(
            `--bad must be 1 or 2, and --only must match one of: ${Object.keys(FAULTS).join('; ')}`,
        );
    }
    console.log(`Core ${coreVersion}. Calls: lost / slower than ${LATE_MS} ms / handled twice\n`);
    printHeader([`${bad} of 3 brokers`, ...Object.keys(SUBJECTS), 'back in use after', 'targets']);
    for (const [name, fault] of faults) {
        const setUps = await Promise.all(
            Object.values(SUBJECTS).map(subject => setUp(subject, list)),
        );
        const results = await Promise.all(setUps.map(one => measure(fault, Number(bad), one)));
        const cells = results.map(
            ({ late, lost, twice }) => `${lost} / ${fault.hasBacklog ? '-' : late} / ${twice}`,
        );
        const isGood = holds(fault, results);

        printRow([
            name,
            ...cells,
            `${(results[1].recovery / 1000).toFixed(1)} s`,
            isGood ? 'met' : 'MISSED',
        ]);
        lostBy[name] = results.map(({ lost }) => lost);
        process.exitCode ||= Number(!isGood);
    }
    if (bad === '1' && !list && !only) {
        updateChart({
            note: `${RATE} calls per second for ${FAULT_MS / 1000} s, core ${coreVersion}`,
            rows: Object.fromEntries(
                Object.entries(CHARTED).map(([name, label]) => [label, lostBy[name]]),
            ),
            series: ['core', 'this package', 'with atLeastOnce'],
            title: 'Calls lost when one of three brokers...',
        });
    }
}

async function main() {
    const { values } = parseArgs({
        options: { bad: { type: 'string' }, list: { type: 'boolean' }, only: { type: 'string' } },
    });

    if (process.env.IMQ_BENCH_NAMESPACE) {
        execFileSync('ip', ['link', 'set', 'lo', 'up']);
        await compare(values);
        return;
    }
    // Debian installs `nft` here, outside a regular user's PATH.
    process.env.PATH += ':/usr/sbin';
    if (['unshare', 'ip', 'nft'].some(program => spawnSync(program, ['-V']).error)) {
        throw new Error(
            'this benchmark needs unshare, ip and nft: sudo apt-get install iproute2 nftables',
        );
    }
    ensureRedis();
    execFileSync(process.execPath, [join(ROOT, 'scripts', 'build-broker.js'), 'announcer']);
    const options = { env: { ...process.env, IMQ_BENCH_NAMESPACE: '1' }, stdio: 'inherit' };

    process.exitCode =
        spawnSync('unshare', ['--map-root-user', '--net', ...process.argv], options).status ?? 1;
}

mustFinish(main()).catch(error => {
    console.error(`bench: ${error.message}`);
    process.exit(2);
});
