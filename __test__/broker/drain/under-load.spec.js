'use strict';

const { execFile } = require('node:child_process');
const { promisify } = require('node:util');

const { startFleet } = require('../../../testing/index.js');
const { startWorkload, waitForReaders } = require('../../workload/index.js');
const { modulePath } = require('../../helpers/broker.js');
const { runNode } = require('../../helpers/run-node.js');

const DRAINS = 4;
const MAX_DELAY_MS = 10_000;
const TIMEOUT_MS = 120_000;

jest.setTimeout(TIMEOUT_MS);

describe('a fleet that grows to five brokers, and is drained to one', () => {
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

    it('should lose nothing in `npm run demo -- --scale`', async () => {
        const { code, stderr, stdout } = await runNode(['demo', '--scale'], {
            timeout: TIMEOUT_MS,
        });

        expect({ code, errors: stderr && stdout + stderr }).toEqual({ code: 0, errors: '' });
        expect(stdout.match(/has stopped/g).length).toBeGreaterThanOrEqual(DRAINS);
        expect(stdout).toMatch(/^[1-9]\d* calls, [1-9]\d* of them delayed, 0 lost$/m);
    });

    it.each([
        ['nothing with redeliver', false, { redeliver: true }, 0],
        // Core loses a message that is on its way to a queue when it destroys that queue.
        ["at most one call per drain with core's manager", true, {}, DRAINS],
    ])('should lose %s, two drains at a time', async (_, useCoreManager, options, maxLost) => {
        fleet = await startFleet({
            brokers: 1,
            interval: 0.5,
            sidecar: modulePath('imq-announcer'),
        });
        workload = await startWorkload({
            manager: { ...options, port: fleet.port },
            services: options.redeliver ? 2 : 1,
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
    });
});
