'use strict';

// Calls service.js once a second.

const { RustUDPClusterManager } = require('imqueue-udp-cluster');
const { CalculatorClient } = require('./calculator.js');

const manager = new RustUDPClusterManager();
const client = new CalculatorClient({
    clusterManagers: [manager],
    password: process.env.REDIS_PASSWORD,
});

async function call() {
    try {
        console.log(`2 * 21 = ${await client.double(21)}`);
    } catch (error) {
        console.error(error);
    }
}

async function main() {
    await client.start();
    await manager.ready();
    const timer = setInterval(call, 1000);

    // rpc destroys the client on these signals, but the process lives for another second.
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT']) {
        process.on(signal, () => clearInterval(timer));
    }
}

main();
