'use strict';

// Rust passes counter names as strings, so only a real manager shows whether index.d.ts is right.

require('reflect-metadata');
const core = require('@imqueue/core');

const { declaredStats } = require('../support/fixtures/declared-stats.js');
const { startFleet } = require('../../lib/testing/index.js');
const { waitFor } = require('../../harness/wait.js');

/** Lists every field as `path: type`. */
function fieldsOf(value, path = 'stats') {
    if (typeof value !== 'object') {
        return [`${path}: ${typeof value}`];
    }
    const children = Object.entries(value).flatMap(([key, child]) =>
        fieldsOf(child, `${path}.${key}`),
    );

    return [`${path}: object`, ...children].toSorted();
}

describe('stats()', () => {
    let client;
    let fleet;
    let queue;

    beforeAll(async () => {
        fleet = await startFleet({ brokers: 1 });
        queue = new core.ClusteredRedisQueue('Work', fleet.options);
        client = new core.ClusteredRedisQueue('Caller-1:client', fleet.options);
    });

    afterAll(async () => {
        await Promise.all([client.destroy(), queue.destroy()]);
        await fleet.stop();
    });

    it('has exactly the fields that index.d.ts declares', async () => {
        const [broker] = fleet.brokers;
        const [manager] = fleet.options.clusterManagers;

        await queue.on('message', () => {}).start();
        await client.send('Work', { from: client.name, method: 'work' });
        await waitFor(() => manager.stats().queues.Work?.handled === 1);
        // `lastError` is only present after a failure.
        await broker.call('SET', 'imq:Other', 'not a list');
        await new Promise(resolve => queue.send('Other', {}, 0, resolve));

        expect(fieldsOf(manager.stats())).toEqual(fieldsOf(declaredStats(broker.address, 'Work')));
    });
});
