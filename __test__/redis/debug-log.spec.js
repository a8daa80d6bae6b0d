'use strict';

// The output of NODE_DEBUG=imqueue-udp-cluster.

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { createInterface } = require('node:readline');

const { startFleet } = require('../../lib/testing/index.js');
const { ROOT } = require('../support/repository.js');
const { runScript } = require('../support/run-node.js');

/** A worker that gets SIGTERM mid-handler. Its passwords and its message contain "secret". */
const worker = address => `
    require('reflect-metadata');
    const { ClusteredRedisQueue } = require('@imqueue/core');
    const { RustUDPClusterManager } = require('./index.js');
    const logger = require('./harness/helpers.js').silentLogger;
    const manager = new RustUDPClusterManager({
        brokers: ['${address}', 'redis://user:secret-of-url@127.0.0.1:1'],
        credentials: () => ({ username: 'worker', password: 'secret-token' }),
        logger,
    });
    const queue = new ClusteredRedisQueue('Work', { clusterManagers: [manager], logger, safeDelivery: true });

    require('./harness/must-finish.js').mustExitExplicitly();
    queue.on('message', () => new Promise(() => process.kill(process.pid, 'SIGTERM')));
    queue.start().then(() => queue.send('Work', { text: 'secret-payload' }));`;

/** A worker that handles enough leased messages to overflow the log buffer, then prints "done". */
const busyWorker = address => `
    require('reflect-metadata');
    const { ClusteredRedisQueue } = require('@imqueue/core');
    const { RustUDPClusterManager } = require('./index.js');
    const logger = require('./harness/helpers.js').silentLogger;
    const manager = new RustUDPClusterManager({ brokers: ['${address}'], logger });
    const queue = new ClusteredRedisQueue('Work', { clusterManagers: [manager], logger, safeDelivery: true });
    let left = 5000;

    queue.on('message', () => --left || console.log('done'));
    queue.start().then(() => Array.from({ length: left }, (_, number) => queue.send('Work', { number })));`;

describe('the debug log', () => {
    let broker;
    let fleet;

    beforeEach(async () => {
        fleet = await startFleet({ brokers: 1 });
        [broker] = fleet.brokers;
        await broker.call('ACL', 'SETUSER', 'worker', 'on', '>secret-token', '~*', '&*', '+@all');
    });
    afterEach(() => fleet.stop());

    const run = NODE_DEBUG =>
        runScript(worker(broker.address), { env: { IMQ_SHUTDOWN_TIMEOUT: '50', NODE_DEBUG } });

    it('shows brokers, credential lookups, queues and shutdown, but no secrets', async () => {
        const { code, stderr } = await run('imqueue-udp-cluster');

        for (const line of [
            `broker ${broker.address}: added from list entry ${broker.address}`,
            'broker 127.0.0.1:1: added from list entry redis://127.0.0.1:1',
            `broker ${broker.address}: got credentials`,
            'queue imq:Work: started',
            'SIGTERM: shutting down 1 queues',
            'queue imq:Work: destroyed, with 1 running handlers',
            'The leases of running handlers are requeued',
        ]) {
            expect(stderr).toContain(line);
        }
        expect(stderr).not.toContain('secret');
        expect(code).toBe(0);
        expect(await broker.call('LLEN', 'imq:Work')).toBe(1);
    });

    it('shows broker, connection and lease state changes', async () => {
        const { stderr } = await run('imqueue-udp-cluster');
        const leaseChanges = [...stderr.matchAll(/lease changed .* from=(\w+) to=(\w+)/g)];

        expect(stderr).toMatch(/message leased lease=\d+ message_id=[\da-f-]{36}/);
        expect(leaseChanges.map(([, from, to]) => `${from} ${to}`)).toEqual([
            'Reserved Read',
            'Read Running',
            'Running Completed',
        ]);
        for (const line of [
            `broker changed broker=${broker.address} from=Connecting(Up) to=Connected(Up)`,
            `connection opened broker=${broker.address} role=reader queue=imq:Work`,
            'connection failed broker=127.0.0.1:1 role=writer queue=imq:Work reason="ECONNREFUSED"',
            'outcome=Requeue reason="the process is exiting before the handler has finished"',
            // This one is logged after `process.exit()` is called.
            'outcome=Requeue result=Done',
        ]) {
            expect(stderr).toContain(line);
        }
    });

    it('shows why a write was rejected, on one line and without the payload', async () => {
        await broker.call('SET', 'imq:Other\nline', 'this key is no list');
        const script = worker(broker.address).replace(
            'queue.start()',
            `new Promise(resolve => queue.send('Other\\nline', { text: 'secret' }, 0, resolve))
                .then(() => queue.start())`,
        );
        const { stderr } = await runScript(script, {
            env: { IMQ_SHUTDOWN_TIMEOUT: '50', NODE_DEBUG: 'imqueue-udp-cluster' },
        });

        expect(stderr).toMatch(
            /write rejected .* queue=imq:Other line messages=1 reason="WRONGTYPE/,
        );
        expect(stderr).toMatch(/send failed queue=imq:Other line messages=1 failure=NoBroker/);
        expect(stderr).not.toContain('secret');
    });

    it('drops and counts lines instead of stalling the transport if nobody reads stderr', async () => {
        const child = spawn(process.execPath, ['-e', busyWorker(broker.address)], {
            cwd: ROOT,
            env: { ...process.env, NODE_DEBUG: 'imqueue-udp-cluster' },
        });

        try {
            await once(child.stdout, 'data');
            for await (const line of createInterface(child.stderr)) {
                if (/\d+ debug log lines were dropped/.test(line)) {
                    return;
                }
            }
            throw new Error('the log does not say that lines were dropped');
        } finally {
            child.kill('SIGKILL');
        }
    });

    it("doesn't crash the process if stderr is closed", async () => {
        const child = spawn(process.execPath, ['-e', worker(broker.address)], {
            cwd: ROOT,
            env: { ...process.env, IMQ_SHUTDOWN_TIMEOUT: '50', NODE_DEBUG: 'imqueue-udp-cluster' },
        });

        child.stderr.destroy();
        expect(await once(child, 'exit')).toEqual([0, null]);
        expect(await broker.call('LLEN', 'imq:Work')).toBe(1);
    });

    it('is silent unless NODE_DEBUG names the package', async () => {
        expect(await run('')).toMatchObject({ code: 0, stderr: '', stdout: '' });
    });
});

it('a name with a line break cannot forge a line in the debug log', async () => {
    const source = "require('./lib/util/debug.js').debug('an event on %s failed', 'a\\nb')";
    const { stderr } = await runScript(source, { env: { NODE_DEBUG: 'imqueue-udp-cluster' } });

    expect(stderr).toContain('an event on a b failed\n');
});
