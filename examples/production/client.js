'use strict';

const { createInterface } = require('node:readline');
const { RustUDPClusterManager } = require('imqueue-udp-cluster');
const { OrdersClient } = require('./orders.js');

const manager = new RustUDPClusterManager({
    brokers: process.env.REDIS_CLUSTER?.split(','),
    redeliver: true,
});
const client = new OrdersClient({
    clusterManagers: [manager],
    password: process.env.REDIS_PASSWORD,
    safeDelivery: true,
    callTimeout: 60_000,
});

async function main() {
    await client.start();
    await manager.ready({ signal: AbortSignal.timeout(30_000) });

    // Places one order for each line that you type.
    for await (const id of createInterface({ input: process.stdin })) {
        client.place(id).then(console.log, console.error);
    }
}

main();
