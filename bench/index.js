'use strict';

// `npm run bench -- NAME [OPTIONS]`. Each benchmark lists its options at the top of its file. They
// all require Linux, and load core from IMQ_CORE_DIR if it's set.

const { spawnSync } = require('node:child_process');
const { join } = require('node:path');

const { loadBinding } = require('../lib/native/load.js');
const { useOwnTmpdir } = require('../harness/own-tmpdir.js');

const BENCHMARKS = {
    calls: 'calls per second, CPU time and latency, compared with core, NATS and JetStream',
    jobs: 'jobs per second, compared with core, BullMQ and JetStream',
    defaults: 'jobs per second with no options, compared with core and with concurrency',
    events: 'events per second from a publisher to a subscriber, compared with core and NATS',
    latency: 'how long calls wait for a handler in a pool of processes',
    failover: 'lost and late calls during a broker failure',
    throughput: 'messages per second as the fleet grows',
    backlog: 'time, memory and the slowest Redis command for up to a million messages',
    overload: 'calls answered in time during a surge and after an outage',
    idle: 'Redis commands sent by an idle service and client',
    fleet: 'what a large idle fleet costs its brokers and services',
    tools: 'the CLI, the dashboard, stats() and /metrics, at two sizes',
    drain: 'how long it takes to drain a million messages',
    discovery: 'startup time and the CPU cost of heartbeats',
};

const [name, ...args] = process.argv.slice(2);

useOwnTmpdir();
if (!Object.hasOwn(BENCHMARKS, name)) {
    console.error(`${name ? `Unknown benchmark "${name}". ` : ''}Usage: npm run bench -- NAME\n`);
    Object.entries(BENCHMARKS).forEach(([known, what]) =>
        console.error(`  ${known.padEnd(12)}${what}`),
    );
    process.exitCode = 2;
} else if (loadBinding().IS_DEBUG_BUILD) {
    console.error(
        'bench: the addon is unoptimized (npm run build:debug), so the results would be misleading. Run `npm run build` first.',
    );
    process.exitCode = 2;
} else {
    process.exitCode =
        spawnSync(process.execPath, [join(__dirname, name), ...args], { stdio: 'inherit' })
            .status ?? 1;
}
