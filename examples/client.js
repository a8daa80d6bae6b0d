'use strict';

// Calls service.js once a second.

const { RustUDPClusterManager } = require('imqueue-udp-cluster');
const { CalculatorClient } = require('./calculator.js');

const client = new CalculatorClient({
    clusterManagers: [new RustUDPClusterManager()],
    password: process.env.REDIS_PASSWORD,
});

async function call() {
    try {
        console.log(`2 * 21 = ${await client.double(21)}`);
    } catch (error) {
        console.error(error);
    }
}

client.start().then(() => setInterval(call, 1000));
