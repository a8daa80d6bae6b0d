const { once } = require('node:events');
const { startFleet } = require('imqueue-udp-cluster/testing');
const { Calculator } = require('./calculator.js');
const { serveProbes } = require('./probes.js');

test('a service is ready once it has started, and shows its counters', async () => {
    const fleet = await startFleet({ brokers: 1 });
    const [manager] = fleet.options.clusterManagers;
    const service = new Calculator(fleet.options);
    const server = serveProbes(manager).listen(0, '127.0.0.1');
    const get = path => fetch(`http://127.0.0.1:${server.address().port}${path}`);

    try {
        await once(server, 'listening');
        expect((await get('/ready')).status).toBe(503);
        await service.start();
        await manager.ready({ signal: AbortSignal.timeout(5000) });
        expect((await get('/ready')).status).toBe(200);

        const metrics = await (await get('/metrics')).text();
        const { address } = fleet.brokers[0];

        expect(metrics).toContain(`imqueue_manager{counter="state_ready",broker="${address}"} 1`);
        expect(metrics).toContain(`imqueue_manager{counter="refused",broker="${address}"} 0`);
        expect(metrics).toContain('imqueue_manager{counter="outbox_forgotten",broker=""} 0');
        expect(metrics).toContain('imqueue_manager{counter="added",broker=""} 1');
    } finally {
        server.close().closeAllConnections();
        await service.destroy();
        await fleet.stop();
    }
});
