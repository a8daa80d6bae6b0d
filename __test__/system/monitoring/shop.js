'use strict';

// A monitored deployment for incidents.spec.js: three brokers, `serve`, the production example, and
// one Prometheus for each way to install the alerts.

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { readFileSync, writeFileSync } = require('node:fs');
const { join } = require('node:path');

const { monotonicNow, waitFor } = require('../../../harness/wait.js');
const { reapOnExit } = require('../../../lib/testing/reaper.js');
const { modulePath } = require('../../support/broker.js');
const { withFleet } = require('../../support/cli.js');
const { freePort } = require('../../support/ports.js');
const { compileExample } = require('../../support/production-example.js');
const { readSource } = require('../../support/repository.js');
const { INSTALLATIONS, startPrometheus } = require('./prometheus.js');

/** Each minute in a rule becomes this many seconds. alerts.yaml tests the real durations. */
const SECONDS_PER_MINUTE = 3;
const TIMEOUT_MS = 120_000;

/** Small programs that run beside the example, as a user's would. */
const PROGRAMS = {
    // `jobs.js worker quick|slow|failing [HANDLER_TIMEOUT]`, or `jobs.js sender DELAY` with one job
    // per input line.
    'jobs.js': `
        import { createInterface } from 'node:readline';
        import { setTimeout as sleep } from 'node:timers/promises';
        import { ClusteredRedisQueue } from '@imqueue/core';
        import { RustUDPClusterManager } from 'imqueue-udp-cluster';
        import { serveProbes } from 'imqueue-udp-cluster/probes';

        const [role, argument, timeout] = process.argv.slice(2);
        const port = Number(process.env.FLEET_PORT);
        const retryDelays = [50, 500, 3000];
        const handlerTimeout = timeout && Number(timeout);
        const manager = new RustUDPClusterManager({ atLeastOnce: true, concurrency: 5, handlerTimeout, port, retryDelays });
        const queue = new ClusteredRedisQueue('Mail', { clusterManagers: [manager] });
        const HANDLERS = {
            failing: () => Promise.reject(new Error('the database is down')),
            quick: id => console.log('mailed', id),
            slow: () => sleep(600_000),
        };

        if (role === 'worker') queue.on('message', HANDLERS[argument]);
        serveProbes(manager).listen(process.env.PROBES_PORT);
        await queue.start();
        await manager.ready();
        for await (const id of createInterface({ input: process.stdin })) {
            await queue.send('Mail', id, Number(argument));
            await manager.flush();
            console.log('stored', id);
        }`,
    'throwing-service.js': `
        import { Orders } from './orders.js';

        Orders.prototype.place = id => id % 3 ? id : Promise.reject(new Error('wrong password'));
        await import('./service.js');`,
    // Runs four clients on one probe port, as PM2's cluster mode does.
    'clustered-client.js': `
        import cluster from 'node:cluster';
        import { subscribe } from 'node:diagnostics_channel';

        if (cluster.isPrimary) {
            cluster.setupPrimary({ silent: true });
            for (let count = 0; count < 4; count += 1) {
                const child = cluster.fork().process;

                process.stdin.pipe(child.stdin);
                child.stdout.pipe(process.stdout);
                child.stderr.resume();
            }
        } else {
            // Node.js closes an idle connection after 5 s, so real scrapes never reuse one.
            subscribe('http.server.request.start', ({ response }) => (response.shouldKeepAlive = false));
            await import('./client.js');
        }`,
};

/** Compiles the example with a UDP port for each test, and speeds up `callTimeout` and the rules. */
async function prepare() {
    const directory = await compileExample();
    const speedUp = text =>
        text.replaceAll(/\b(\d+)m\b/g, (_, count) => `${count * SECONDS_PER_MINUTE}s`);

    for (const file of ['client.js', 'service.js'].map(name => join(directory, name))) {
        const code = readFileSync(file, 'utf8')
            .replace('60_000', '8000')
            .replace('atLeastOnce', 'port: Number(process.env.FLEET_PORT), $&');

        writeFileSync(file, code);
    }
    const [, limit] = /^## Limit a service$.*?atLeastOnce: true,(.*?)^}/ms.exec(
        readSource('docs/production.md'),
    );

    writeFileSync(
        join(directory, 'limited-service.js'),
        readFileSync(join(directory, 'service.js'), 'utf8').replace('atLeastOnce', `${limit} $&`),
    );
    Object.entries(PROGRAMS).forEach(([name, code]) => writeFileSync(join(directory, name), code));
    const installations = Object.entries(INSTALLATIONS).map(([name, install]) => ({
        name,
        ...JSON.parse(speedUp(JSON.stringify(install()))),
    }));

    return { directory, installations };
}

class Shop {
    #directory;
    #ports;
    /** @type {{ name: string, query(expression: string): Promise<object[]> }[]} */
    #servers = [];

    constructor(world, directory, ports) {
        Object.assign(this, world);
        this.#directory = directory;
        this.#ports = ports;
    }

    async monitor(installations) {
        this.dashboard = await this.serve();
        const apps = this.#ports.map(port => `127.0.0.1:${port}`);

        for (const installation of installations) {
            const server = await startPrometheus(installation, {
                apps,
                serve: this.dashboard.address,
            });

            this.#servers.push({ name: installation.name, ...this.keep(server) });
        }
        await this.until('imqueue_fleet_usable_brokers == 3 and imqueue_fleet_complete == 1');
    }

    /** Starts a program on one of the scraped ports, and waits until it's ready. */
    async launch(file, ...args) {
        const port = this.#ports.pop();
        const child = spawn(process.execPath, [join(this.#directory, file), ...args], {
            env: {
                ...process.env,
                FLEET_PORT: this.fleet.port,
                PROBES_PORT: port,
            },
            stdio: ['pipe', 'pipe', 'ignore'],
        });
        const exited = once(child, 'exit').finally(reapOnExit({ pid: child.pid }));
        const probe = () => fetch(`http://127.0.0.1:${port}/ready`).catch(() => undefined);
        let [output, sent, timer] = ['', 0];
        const program = {
            close: (signal = 'SIGKILL') => (clearInterval(timer), child.kill(signal), exited),
            /** The number of distinct output lines that start with `word`. */
            count: word => new Set(output.match(new RegExp(`^${word} .+`, 'gm'))).size,
            freeze: () => child.kill('SIGSTOP'),
            send: () => child.stdin.write(`${++sent}\n`),
            setRate(perSecond) {
                let dueAt = monotonicNow();

                clearInterval(timer);
                // Catch up after a late timer, so that a busy machine doesn't lower the rate.
                timer = setInterval(() => {
                    for (; dueAt < monotonicNow(); dueAt += 1000 / perSecond) {
                        program.send();
                    }
                }, 50);
                return program;
            },
        };

        child.stdin.on('error', () => {});
        child.stdout.on('data', text => (output += text));
        this.keep(program);
        await waitFor(async () => (await probe())?.ok, TIMEOUT_MS);
        return program;
    }

    /** Starts a service and a client, and waits until Prometheus has seen some answers. */
    async open({ client = 'client.js', service = 'service.js' } = {}) {
        this.service = await this.launch(service);
        this.client = (await this.launch(client)).setRate(5);
        await this.until('imqueue_manager_calls_total{outcome="answered"} > 0');
    }

    /** Stores jobs from a sender that then exits. */
    async storeJobs(count, delay = 0) {
        const sender = await this.launch('jobs.js', 'sender', delay);

        for (let number = 1; number <= count; number += 1) {
            sender.send();
        }
        await waitFor(() => sender.count('stored') === count, TIMEOUT_MS);
        await sender.close();
    }

    /** Runs a query on every Prometheus, and returns one label's values by installation. */
    async valuesOf(label, query) {
        const ask = async server => {
            const values = (await server.query(query)).map(({ metric }) => metric[label]);

            return [server.name, [...new Set(values)].sort()];
        };

        return Object.fromEntries(await Promise.all(this.#servers.map(ask)));
    }

    /** Waits until a query has a result on every Prometheus. */
    async until(query) {
        const hasResult = async () =>
            Object.values(await this.valuesOf('job', query)).every(values => values.length > 0);

        await waitFor(hasResult, TIMEOUT_MS, 500).catch(async cause => {
            const alerts = JSON.stringify(await this.valuesOf('alertname', 'ALERTS'));

            throw new Error(`no result for ${query}. Active alerts: ${alerts}`, { cause });
        });
    }
}

/** Runs a test against a new shop. `prepared` is the result of `prepare()`. */
function withShop({ directory, installations }, test) {
    const args = ['--maxmemory', '64mb', '--appendonly', 'yes'];

    return withFleet({ args, brokers: 3, sidecar: modulePath('imq-announcer') }, async world => {
        const ports = await Promise.all(Array.from({ length: 4 }, () => freePort()));
        const shop = new Shop(world, directory, ports);

        await shop.monitor(installations);
        await test(shop);
    });
}

module.exports = { SECONDS_PER_MINUTE, TIMEOUT_MS, prepare, withShop };
