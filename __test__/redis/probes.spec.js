'use strict';

const { once } = require('node:events');
const { Gauge, Registry } = require('prom-client');
const { serveProbes } = require('imqueue-udp-cluster/probes');

const { silentLogger } = require('../../harness/helpers.js');
const { startFleet } = require('../../lib/testing/index.js');
const { Calculator, CalculatorClient } = require('../../examples/calculator.js');
const { waitFor } = require('../../harness/wait.js');

describe('serveProbes', () => {
    let fleet, manager, registry, server;
    const get = path => fetch(`http://127.0.0.1:${server.address().port}${path}`);
    const scrape = async () => (await get('/metrics')).text();

    beforeEach(async () => {
        fleet = await startFleet({ brokers: 1 });
        [manager] = fleet.options.clusterManagers;
        registry = new Registry();
        server = serveProbes(manager, registry).listen(0, '127.0.0.1');
        await once(server, 'listening');
    });

    afterEach(async () => {
        server.close().closeAllConnections();
        await fleet.stop();
    });

    it('reports ready once a service starts, and exports its metrics', async () => {
        const options = { ...fleet.options, logger: silentLogger };
        const parties = [new Calculator(options), new CalculatorClient(options)];
        const broker = `broker="${fleet.brokers[0].address}"`;

        try {
            expect((await get('/ready')).status).toBe(503);
            await Promise.all(parties.map(party => party.start()));
            await manager.ready({ signal: AbortSignal.timeout(10_000) });
            expect((await get('/ready?from=kubelet')).status).toBe(200);
            await parties[1].double(1);
            // One request and one reply. Repeated scrapes must not inflate the counter.
            await waitFor(async () => (await scrape()).includes(`written_total{${broker}} 2\n`));

            expect((await scrape()).split('\n')).toEqual(
                expect.arrayContaining([
                    '# TYPE imqueue_manager_broker_written_total counter',
                    `imqueue_manager_broker_written_total{${broker}} 2`,
                    `imqueue_manager_broker_state{${broker},circuit="closed",state="ready"} 1`,
                    'imqueue_manager_ready 1',
                    'imqueue_manager_queue_dead_letters_total{queue="Calculator"} 0',
                    'imqueue_manager_outbox_evicted_total 0',
                    'imqueue_manager_discovery_total{counter="added"} 1',
                    'imqueue_manager_discovery_total{counter="rejected.name"} 0',
                ]),
            );
        } finally {
            await Promise.all(parties.map(party => party.destroy()));
        }
    });

    it('returns 500 and keeps serving if another metric throws', async () => {
        const collect = () => Promise.reject(new Error('broken'));

        registry.registerMetric(new Gauge({ name: 'own', help: 'own', registers: [], collect }));
        expect((await get('/metrics')).status).toBe(500);
        expect((await get('/other')).status).toBe(404);
    });
});
