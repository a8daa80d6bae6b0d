'use strict';

// What the JavaScript side writes with NODE_DEBUG=imqueue-udp-cluster.

const { startFleet } = require('../../testing/index.js');
const { runScript } = require('../helpers/run-node.js');

/** A worker that gets SIGTERM while its handler runs. Its login and its message contain "secret". */
const worker = address => `
    require('reflect-metadata');
    const { ClusteredRedisQueue } = require('@imqueue/core');
    const { RustUDPClusterManager } = require('./index.js');
    const logger = { log() {}, info() {}, warn() {}, error() {} };
    const manager = new RustUDPClusterManager({
        brokers: ['${address}', 'redis://user:secret-of-url@127.0.0.1:1'],
        credentials: () => ({ username: 'worker', password: 'secret-token' }),
        logger,
    });
    const queue = new ClusteredRedisQueue('Work', { clusterManagers: [manager], logger, safeDelivery: true });

    queue.on('message', () => new Promise(() => process.kill(process.pid, 'SIGTERM')));
    queue.start().then(() => queue.send('Work', { text: 'secret-payload' }));`;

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

    it('should show brokers, logins, queues and the shutdown, but no secret', async () => {
        const { code, stderr } = await run('imqueue-udp-cluster');

        for (const line of [
            `broker ${broker.address}: added, by the entry ${broker.address} of the list`,
            'broker 127.0.0.1:1: added, by the entry redis://127.0.0.1:1 of the list',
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

    it('should be silent unless NODE_DEBUG names the package', async () => {
        expect(await run('')).toMatchObject({ code: 0, stderr: '', stdout: '' });
    });
});
