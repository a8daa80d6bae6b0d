'use strict';

// Errors that go to a queue's logger instead of the manager's.

require('reflect-metadata');
// Load core directly, since the harness's IMQ_CORE_DIR may point to one that Jest can't load.
const core = require('@imqueue/core');

const { RustUDPClusterManager } = require('../../index.js');
const { startFleet } = require('../../lib/testing/index.js');
const { createLogger } = require('../support/fake-package.js');
const { waitFor } = require('../../harness/wait.js');

describe("a queue's logger", () => {
    const failure = new Error('the handler throws');
    const fail = () => Promise.reject(failure);
    let fleet;
    let logger;
    let manager;
    let queue;

    beforeAll(async () => {
        fleet = await startFleet({ brokers: 1 });
    });
    afterAll(() => fleet.stop());

    beforeEach(async () => {
        const brokers = fleet.brokers.map(({ host, port }) => `${host}:${port}`);

        logger = createLogger();
        manager = new RustUDPClusterManager({ brokers, logger: createLogger() });
        queue = new core.ClusteredRedisQueue('Work', { clusterManagers: [manager], logger });
        await queue.on('message', fail).start();
    });

    afterEach(async () => {
        await queue.destroy();
        await manager.destroy();
    });

    const firstError = () => waitFor(() => logger.error.mock.calls[0]);

    it('gets handlerFailed when a message handler fails', async () => {
        await queue.send('Work', {});

        expect(await firstError()).toEqual([
            'Work: a message handler failed [handlerFailed]',
            failure,
        ]);
    });

    it('gets eventHandlerFailed when an event handler fails', async () => {
        await queue.subscribe('Work', fail);
        await queue.publish({});

        expect(await firstError()).toEqual([
            'Work: failed to handle an event on "Work" [eventHandlerFailed]',
            failure,
        ]);
    });

    it("gets decodeFailed when a packet can't be decoded", async () => {
        await fleet.brokers[0].call('LPUSH', 'imq:Work', 'no packet');
        const [line] = await firstError();

        expect(line).toMatch(/^Work: a packet from .* was dropped \[decodeFailed\]$/);
    });
});
