'use strict';

// Runs in the project of a user. Prints the answer to one rpc call over a fleet.

const { UDPClusterManager } = require('imqueue-udp-cluster');
const { startFleet } = require('imqueue-udp-cluster/testing');
const { Calculator, CalculatorClient } = require('./calculator.js');

startFleet().then(async ({ options: { logger }, port }) => {
    const clusterManagers = [new UDPClusterManager({ logger, port })];
    // Core 1.x ignores the manager, and must not find a Redis on its default port instead.
    const options = { clusterManagers, logger, port: 1 };
    const [service, client] = [new Calculator(options), new CalculatorClient(options)];

    await Promise.all([service.start(), client.start()]);
    console.log(JSON.stringify(await client.double(21)));
    process.exit();
});
