'use strict';

// Runs the service and client that compose.yaml starts.

const { join } = require('node:path');

const { startFleet } = require('../../lib/testing/index.js');
const { LoggedProcess } = require('../support/logged-process.js');
const { ROOT } = require('../support/repository.js');

it('examples/client.js gets an answer from examples/service.js', async () => {
    const fleet = await startFleet();
    // Change the default port, so that we don't join the developer's own fleet.
    const source = `require(process.argv[1]).DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS.port = ${fleet.port};
        require(process.argv[2]);`;
    const [service, client] = ['service.js', 'client.js'].map(
        file =>
            new LoggedProcess([
                process.execPath,
                '--eval',
                source,
                ROOT,
                join(ROOT, 'examples', file),
            ]),
    );

    try {
        await client.logged('2 * 21 = 42');
    } finally {
        await Promise.all([service.kill(), client.kill(), fleet.stop()]);
    }
});
