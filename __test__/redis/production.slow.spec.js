'use strict';

// Compiles and runs the service, client and gateway from examples/production in a user's project.

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const { Agent, request } = require('node:http');
const { join } = require('node:path');
const { createInterface } = require('node:readline');
const { text } = require('node:stream/consumers');

const { startFleet } = require('../../lib/testing/index.js');
const { freePort } = require('../support/ports.js');
const { reapOnExit } = require('../../lib/testing/reaper.js');
const { EXAMPLE, compileExample } = require('../support/production-example.js');
const { monotonicNow, waitFor } = require('../../harness/wait.js');
const { ROOT, readSource } = require('../support/repository.js');

const CALL_INTERVAL_MS = 50;
const HANDLER_MS = 1500;

/** The site cuts off longer lines of code. */
const MAX_COLUMNS = 80;

const probe = port => fetch(`http://127.0.0.1:${port}/ready`).catch(() => undefined);

jest.setTimeout(90_000);

describe.each(['service.ts', 'client.ts', 'orders.ts'])('%s', file => {
    const code = fs.readFileSync(join(EXAMPLE, file), 'utf8');

    it('is in docs/production.md verbatim', () => {
        expect(fs.readFileSync(join(ROOT, 'docs', 'production.md'), 'utf8')).toContain(code);
    });

    it('fits the width of the page', () => {
        expect(code.split('\n').filter(line => line.length > MAX_COLUMNS)).toEqual([]);
    });
});

it("docs/shutdown.md quotes the gateway's shutDown()", () => {
    const [code] = /^async function shutDown.*?^}$/ms.exec(
        readSource('examples/production/gateway.ts'),
    );

    expect(readSource('docs/shutdown.md')).toContain(code);
});

describe('the production example', () => {
    let answerTimes, children, directory, fleet, runs, sentAt, services, timer;

    function start(file, env) {
        const child = spawn(process.execPath, [join(directory, file)], {
            env: {
                ...process.env,
                DISABLE_CLUSTER_MANAGER: '1',
                REDIS_CLUSTER: fleet.brokers.map(({ address }) => address).join(),
                ...env,
            },
            stdio: ['pipe', 'pipe', 'ignore'],
        });

        child.exited = once(child, 'close').finally(reapOnExit({ pid: child.pid }));
        child.lines = createInterface({ input: child.stdout });
        children.push(child);
        return child;
    }

    /** Resolves once the service is ready and has started a handler. */
    async function startService() {
        const port = await freePort();
        const service = start('service.js', { PROBES_PORT: port });
        let isWorking = false;

        service.lines.on('line', line => {
            if (line.startsWith('placing ')) {
                isWorking = true;
                runs.push(line);
            }
        });
        await waitFor(async () => (await probe(port))?.ok && isWorking, 30_000);
        return service;
    }

    /** Stops making calls and waits for every answer. Resolves with the longest latency in ms. */
    async function finish() {
        clearInterval(timer);
        await waitFor(() => answerTimes.size === sentAt.length, 40_000);
        return Math.max(...answerTimes.values());
    }

    beforeAll(async () => {
        directory = await compileExample();
    });

    afterAll(() => fs.rmSync(directory, { recursive: true }));

    beforeEach(async () => {
        [answerTimes, children, runs, sentAt] = [new Map(), [], [], []];
        fleet = await startFleet({ brokers: 2 });
    });

    /** Starts two services, and a client that keeps calling them. */
    async function startTraffic() {
        const client = start('client.js', { PROBES_PORT: await freePort() });

        client.lines.on('line', line => {
            const [, id] = /^placed (\d+)$/.exec(line) ?? [];

            if (id) {
                answerTimes.set(id, monotonicNow() - sentAt[id]);
            }
        });
        timer = setInterval(() => {
            client.stdin.write(`${sentAt.length}\n`);
            sentAt.push(monotonicNow());
        }, CALL_INTERVAL_MS);
        services = await Promise.all([startService(), startService()]);

        // Ignore the latency of the calls so far, since it includes startup time.
        const early = sentAt.length;

        await waitFor(() => sentAt.slice(0, early).every((_, id) => answerTimes.has(String(id))));
        answerTimes.forEach((_, id) => answerTimes.set(id, 0));
    }

    afterEach(async () => {
        clearInterval(timer);
        children.forEach(child => child.kill('SIGKILL'));
        await Promise.all(children.map(child => child.exited));
        await fleet.stop();
    });

    it('exits cleanly on SIGTERM before it is ready', async () => {
        await Promise.all(fleet.brokers.map(broker => broker.kill()));
        const port = await freePort();
        const service = start('service.js', { PROBES_PORT: port });

        await waitFor(async () => (await probe(port))?.status === 503, 30_000);
        service.kill('SIGTERM');
        expect(await service.exited).toEqual([0, null]);
    });

    it('a gateway answers its last request, and closes that keep-alive connection', async () => {
        const [port, probes] = [await freePort(), await freePort()];
        const service = start('service.js', { PROBES_PORT: await freePort() });
        const gateway = start('gateway.js', { PORT: port, PROBES_PORT: probes });
        const agent = new Agent({ keepAlive: true });

        service.lines.on('line', line => runs.push(line));
        await waitFor(async () => (await probe(probes))?.ok, 30_000);
        const options = { agent, host: '127.0.0.1', method: 'POST', path: '/a', port };
        const responded = once(request(options).end(), 'response');

        await waitFor(() => runs.includes('placing a'), 30_000);
        gateway.kill('SIGTERM');
        const [response] = await responded;

        expect([await text(response), response.headers.connection]).toEqual(['placed a', 'close']);
        expect(await gateway.exited).toEqual([0, null]);
    });

    it('answers every call promptly during a rolling deploy, without duplicates', async () => {
        await startTraffic();
        for (const old of services) {
            await startService();
            old.kill('SIGTERM');
            expect(await old.exited).toEqual([0, null]);
        }

        expect(await finish()).toBeLessThan(HANDLER_MS + 3000);
        expect(runs).toHaveLength(sentAt.length);
    });

    it('answers every call after losing a host with a broker and a service', async () => {
        await startTraffic();
        // A service that took all of the early calls has just finished them, and may be idle.
        await once(services[0].lines, 'line');
        services[0].kill('SIGKILL');
        await fleet.brokers[0].kill();
        const before = sentAt.length;

        await waitFor(() => sentAt.length > before + 20);
        expect(await finish()).toBeLessThan(30_000);
        // If no call ran twice, the host was idle and the test proved nothing.
        expect(runs.length).toBeGreaterThan(sentAt.length);
    });
});
