'use strict';

// Runs the service and client that compose.yaml starts.

const { join } = require('node:path');

const { startFleet } = require('../../lib/testing/index.js');
const { LoggedProcess } = require('../support/logged-process.js');
const { ROOT } = require('../support/repository.js');

it('examples/client.js gets an answer from examples/service.js, and stops calling on Ctrl-C', async () => {
    const fleet = await startFleet();
    // Change the default port, so that we don't join the developer's own fleet.
    const source = `require(process.argv[1]).DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS.port = ${fleet.port};
        require(process.argv[2]);`;
    // Keeps the client alive for long enough to make several more calls.
    const env = { IMQ_SHUTDOWN_TIMEOUT: '2500' };
    const [service, client] = ['service.js', 'client.js'].map(
        file =>
            new LoggedProcess(
                [process.execPath, '--eval', source, ROOT, join(ROOT, 'examples', file)],
                { env },
            ),
    );

    try {
        await client.logged('2 * 21 = 42');
        client.signal('SIGINT');
        await client.exited;
        const queues = fleet.brokers.map(broker => broker.call('KEYS', 'imq:Calculator*'));

        expect(
            (await Promise.all(queues)).flat().filter(key => /(Calculator|client)$/.test(key)),
        ).toEqual([]);
        expect(client.log).not.toMatch(/error/i);
    } finally {
        await Promise.all([service.kill(), client.kill(), fleet.stop()]);
    }
});
