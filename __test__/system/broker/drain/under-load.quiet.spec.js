'use strict';

const { execFile } = require('node:child_process');
const { promisify } = require('node:util');

const { ClusteredRedisQueue } = require('@imqueue/core');

const { silentLogger } = require('../../../../harness/helpers.js');
const { RustUDPClusterManager } = require('../../../../index.js');
const { startFleet } = require('../../../../lib/testing/index.js');
const { startWorkload, waitForReaders } = require('../../../../harness/index.js');
const { waitFor } = require('../../../../harness/wait.js');
const { modulePath } = require('../../../support/broker.js');
const { runNode } = require('../../../support/run-node.js');

const DRAINS = 4;
const MAX_DELAY_MS = 10_000;
const TIMEOUT_MS = 120_000;

jest.setTimeout(TIMEOUT_MS);

describe('draining brokers under load', () => {
    let fleet;
    let workload;

    afterEach(async () => {
        await workload?.close();
        await fleet?.stop();
    });

    async function drain(broker) {
        const args = ['drain', '--redis', broker.address, '--port', String(fleet.port)];
        await promisify(execFile)(modulePath('imq-announcer'), args);
        await broker.kill();
    }

    it('loses no calls in `npm run demo -- --scale`', async () => {
        const { code, stderr, stdout } = await runNode(['scripts/demo', '--scale'], {
            timeout: TIMEOUT_MS,
        });

        expect({ code, errors: stderr && stdout + stderr }).toEqual({ code: 0, errors: '' });
        expect(stdout.match(/has stopped/g).length).toBeGreaterThanOrEqual(DRAINS);
        expect(stdout).toMatch(/^[1-9]\d* calls, [1-9]\d* of them delayed, 0 lost$/m);
    });

    it('moves the leases of running messages without running any twice', async () => {
        fleet = await startFleet({
            brokers: 3,
            interval: 0.5,
            sidecar: modulePath('imq-announcer'),
        });
        const logger = { ...silentLogger, error: jest.fn() };
        const resolvers = [];
        const workers = [1, 2].map(() => {
            const manager = new RustUDPClusterManager({
                logger,
                port: fleet.port,
                atLeastOnce: true,
            });
            const queue = new ClusteredRedisQueue('Work', {
                clusterManagers: [manager],
                handleSignals: false,
                logger,
            });

            return {
                manager,
                queue: queue.on('message', () => new Promise(resolve => resolvers.push(resolve))),
            };
        });
        const last = fleet.brokers[2];
        const leases = async () => (await last.call('KEYS', 'imq:Work:worker:*')).length;

        workload = { close: () => Promise.all(workers.map(({ queue }) => queue.destroy())) };
        await Promise.all(workers.map(({ queue }) => queue.start()));
        await Promise.all(fleet.brokers.map(broker => waitForReaders(broker, 2)));
        for (let count = 1; count <= 30; count += 1) {
            await workers[0].queue.send('Work', {});
            await waitFor(() => resolvers.length === count);
        }
        await drain(fleet.brokers[0]);
        await drain(fleet.brokers[1]);
        expect(await leases()).toBe(30);

        resolvers.forEach(resolve => resolve());
        await waitFor(async () => (await leases()) === 0);
        expect(resolvers).toHaveLength(30);
        expect(workers.map(({ manager }) => manager.stats().queues.Work.lostLeases)).toEqual([
            0, 0,
        ]);
    });

    it.each(['heartbeats', 'a list'])(
        "doesn't duplicate waiting calls, or lose them in a later crash, with %s",
        async source => {
            fleet = await startFleet({
                brokers: 3,
                interval: 0.5,
                sidecar: modulePath('imq-announcer'),
            });
            const [drained, crashing, last] = fleet.brokers;
            const brokers = fleet.brokers.map(({ address }) => address);
            const discovery = source === 'a list' ? { brokers } : { port: fleet.port };
            const waiting = async (...some) =>
                (
                    await Promise.all(some.map(broker => broker.call('LLEN', 'imq:Calculator')))
                ).reduce((sum, length) => sum + length);

            workload = await startWorkload({
                manager: { ...discovery, atLeastOnce: true },
            });
            await Promise.all(fleet.brokers.map(broker => waitForReaders(broker)));
            await workload.services[0].call('stop');
            await workload.setRate(300);
            await waitFor(async () => (await waiting(drained)) >= 100);
            const { sent } = await workload.finish(0);

            await drain(drained);
            await drained.start();
            await waitForReaders(drained, 1);
            expect(await waiting(drained, crashing, last)).toBe(sent);

            await crashing.kill();
            await workload.services[0].call('start');
            expect(await workload.finish(30_000)).toMatchObject({ answered: sent, unanswered: [] });
        },
    );

    it.each([
        ['nothing with atLeastOnce', false, { atLeastOnce: true }, 0],
        // Core drops messages that are in flight to a broker when it destroys that broker's queue.
        ["at most one call per drain with core's manager", true, {}, DRAINS],
    ])(
        'loses %s when draining two brokers at a time',
        async (_, useCoreManager, options, maxLost) => {
            fleet = await startFleet({
                brokers: 1,
                interval: 0.5,
                sidecar: modulePath('imq-announcer'),
            });
            workload = await startWorkload({
                manager: { ...options, port: fleet.port },
                services: options.atLeastOnce ? 2 : 1,
                useCoreManager,
            });
            await waitForReaders(fleet.brokers[0], workload.processes.length);
            await workload.setRate(200, { maxDelay: MAX_DELAY_MS });

            await Promise.all(
                Array.from({ length: DRAINS }, async () => waitForReaders(await fleet.add())),
            );
            await Promise.all(fleet.brokers.slice(0, 2).map(drain));
            await Promise.all(fleet.brokers.slice(2, 4).map(drain));

            const { delayed, duplicates, unanswered } = await workload.finish(2 * MAX_DELAY_MS);

            expect(duplicates).toBe(0);
            expect(delayed).toBeGreaterThan(100);
            expect(unanswered.length).toBeLessThanOrEqual(maxLost);
        },
    );
});
