'use strict';

// `node bench/scale.js`: measures one broker, one Redis and one service process of a fleet that has
// 1,000 brokers and 10,000 service processes. docs/scale.md derives its limits from this. It takes
// a minute, needs Linux and dist/, and sends nothing to other hosts.

const assert = require('node:assert');
const { fork } = require('node:child_process');
const { subscribe } = require('node:diagnostics_channel');
const { once } = require('node:events');
const { readFileSync, rmSync } = require('node:fs');
const { connect } = require('node:net');
const { join } = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');

const ensureRedis = require('../testing/ensure-redis.js');
const { startFleet } = require('../testing/index.js');
const { freeTcpPort, freeUdpPort } = require('../testing/ports.js');
const { ServerProcess } = require('../testing/server-process.js');
const { Calculator, CalculatorClient } = require('../testing/workload/calculator.js');
const { KubernetesApi } = require('../testing/workload/kubernetes/fake-api.js');

const [PROCESSES, CONNECTIONS] = [10_000, 1000];

/** Addresses of this host: 127.0.0.1, 127.0.0.2, ... */
const addresses = count =>
    Array.from({ length: count }, (_, at) => `127.0.${(at + 1) >> 8}.${(at + 1) & 255}`);

const show = (what, value) => console.log(what.padEnd(56), value);
const atExit = end => process.once('exit', end);

async function main() {
    ensureRedis();
    const fleet = await startFleet({ args: ['--bind', ...addresses(16)], brokers: 1 });
    const [redis] = fleet.brokers;
    const common = ['--redis', `127.0.0.1:${redis.port}`, '--port', String(await freeUdpPort())];
    const to = addresses(PROCESSES).join();
    const unicast = await startSidecar(['unicast', ...common], { IMQ_ANNOUNCER_TO: to });
    await Promise.all([
        measureAnnouncer(unicast, 'unicast'),
        measureKubernetes(common),
        measureService(redis).then(() => measureRedis(redis)),
    ]);
}

/** A process with a service and a client: one that has one broker, and one that has 16. */
async function measureService(redis) {
    const [one, many] = [await runService(redis, 1), await runService(redis, 16)];
    const kinds = one.clients.match(/(?<=:)(reader|writer|watcher)(?=:pid)/g);
    show('connections of a service and a client to one Redis', kinds.join(', '));
    show('memory of that process for each broker, kB', Math.round((many.heap - one.heap) / 15e3));
}

async function runService(redis, count) {
    const child = fork(__filename, [redis.port, count], { execArgv: ['--expose-gc'] });
    atExit(() => child.kill('SIGKILL'));
    const [heap] = await once(child, 'message');
    const clients = await redis.call('CLIENT', 'LIST');
    child.kill('SIGKILL');
    return { clients, heap };
}

/** Measures the cost of idle connections, and of CLIENT LIST, which @imqueue/core uses. */
async function measureRedis(redis) {
    const info = async pattern => {
        const found = [...(await redis.call('INFO')).matchAll(pattern)];
        return found.reduce((sum, [, number]) => sum + Number(number), 0);
    };
    const memory = () => info(/used_memory:(\d+)/g);
    const cpu = () => info(/used_cpu_\w+_main_thread:([\d.]+)/g);
    const memoryBefore = await memory();
    for (let count = 0; count < CONNECTIONS; count += 1) {
        const socket = connect(redis.port, '127.0.0.1').resume();
        socket.write('CLIENT SETNAME as-long-as-the-names-that-core-gives\r\nBRPOP none 0\r\n');
    }
    await sleep(10_000);
    const each = ((await memory()) - memoryBefore) / CONNECTIONS / 1e3;
    show('memory of a Redis for each idle connection, kB', each.toFixed(1));
    const cpuBefore = await cpu();
    for (let count = 0; count < 100; count += 1) {
        await redis.call('CLIENT', 'LIST');
    }
    const ms = (((await cpu()) - cpuBefore) * 10).toFixed(1);
    show(`CPU time of a Redis to list ${CONNECTIONS} connections, ms`, ms);
}

async function measureKubernetes(common) {
    const api = await KubernetesApi.start();
    atExit(() => rmSync(api.files, { recursive: true }));
    const labels = { padding: 'x'.repeat(7400) };
    addresses(PROCESSES).forEach((ip, at) => api.setPod(`web-${at}`, { ip, labels }));
    const sockets = new Set();
    subscribe('http.server.request.start', ({ socket }) => sockets.add(socket));
    const traffic = () => {
        const bytes = [...sockets].reduce((sum, socket) => sum + socket.bytesWritten, 0);
        return `${api.requests.length}, ${Math.round(bytes / 1e3)}`;
    };
    const sidecar = await startSidecar(['kubernetes', ...common, '--namespace', api.namespace], {
        IMQ_ANNOUNCER_API_CA: `${api.files}/ca.crt`,
        IMQ_ANNOUNCER_API_SERVER: api.url,
        IMQ_ANNOUNCER_API_TOKEN_FILE: `${api.files}/token`,
    });
    while ((await sidecar.metric('pods')) !== PROCESSES) {
        await sleep(100);
    }
    show('Kubernetes API: requests and kB, first list', traffic());
    await measureAnnouncer(sidecar, 'kubernetes');
    show('Kubernetes API: requests and kB, a minute later', traffic());
}

async function startSidecar(args, env) {
    const health = `127.0.0.1:${await freeTcpPort()}`;
    const all = [...args, '--advertise', '127.0.0.1', '--health-port', health];
    const sidecar = new ServerProcess(join(__dirname, '..', 'dist', 'imq-announcer'), all, env);
    const metric = async name => {
        const text = await (await fetch(`http://${health}/metrics`)).text();
        return Number(new RegExp(`^imq_announcer_${name} (.*)`, 'm').exec(text)?.[1]);
    };
    await sidecar.waitForLog('started');
    return { metric, pid: sidecar.pid };
}

async function measureAnnouncer(sidecar, recipe) {
    const read = name => readFileSync(`/proc/${sidecar.pid}/${name}`, 'utf8');
    // Hundredths of a second in the program, and in the kernel for this program.
    const cpu = () => Number(read('stat').split(' ')[13]) + Number(read('stat').split(' ')[14]);
    const sent = () => sidecar.metric('announcements_sent_total');
    const [cpuBefore, sentBefore] = [cpu(), await sent()];
    await sleep(60_000);
    show(`imq-announcer ${recipe}: CPU time a second, ms`, Math.round((cpu() - cpuBefore) / 6));
    show(`imq-announcer ${recipe}: datagrams in that minute`, (await sent()) - sentBefore);
    const [, memory] = /VmHWM:\s+(\d+)/.exec(read('status'));
    show(`imq-announcer ${recipe}: memory at most, MB`, Math.round(memory / 1024));
}

/** The process that `runService` starts. */
async function serve(port, count) {
    console.info = () => {};
    const options = { cluster: addresses(count).map(host => ({ host, port })) };
    await Promise.all([new Calculator(options).start(), new CalculatorClient(options).start()]);
    // Some buffers of new connections are released only later.
    for (const ms of [1000, 5000]) {
        await sleep(ms);
        global.gc();
    }
    process.send(process.memoryUsage().heapUsed + process.memoryUsage().external);
}

if (process.send) {
    serve(...process.argv.slice(2).map(Number));
} else {
    ['SIGINT', 'SIGTERM'].forEach(signal => process.once(signal, () => process.exit(1)));
    setTimeout(() => assert.fail('it took more than two minutes'), 120_000);
    main().then(() => process.exit());
}
