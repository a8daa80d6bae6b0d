'use strict';

const { startFleet } = require('../../lib/testing/index.js');
const { runNode } = require('../support/run-node.js');
const { freePort } = require('../support/udp.js');

const PROGRAM = require.resolve('../support/fixtures/worker-exit-process.js');

let fleet;

beforeAll(async () => {
    fleet = await startFleet({ brokers: 2 });
    await fleet.brokers[1].call('CONFIG', 'SET', 'maxmemory', '1');
});
afterAll(() => fleet.stop());

describe.each([
    ['process.exit()', 5],
    ['worker.terminate()', 1],
])('the process survives when %s stops a worker thread', (ending, exitCode) => {
    it.concurrent.each([
        'a listening listener',
        'an add listener',
        "an announcer's logger",
        "a transport's logger",
        'a circuitOpen listener',
        "a message's error handler",
        'a credentials provider',
        'a message handler',
        'an event handler',
    ])('inside %s', async callback => {
        const [broker, fullBroker] = fleet.brokers.map(({ address }) => address);
        const settings = { broker, callback, ending, fullBroker, port: await freePort() };

        expect(await runNode([PROGRAM, JSON.stringify(settings)])).toEqual({
            code: 0,
            signal: null,
            stderr: '',
            stdout: `the worker exited with ${exitCode}\n`,
        });
    });
});
