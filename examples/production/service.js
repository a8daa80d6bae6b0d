'use strict';

const { RustUDPClusterManager } = require('imqueue-udp-cluster');
const { serveProbes } = require('imqueue-udp-cluster/probes');
const { Orders } = require('./orders.js');

const manager = new RustUDPClusterManager({
    brokers: process.env.REDIS_CLUSTER?.split(','), // without a list, it listens for heartbeats
    redeliver: true,
    concurrency: 50,
    skipLateCalls: true,
});
const service = new Orders({
    clusterManagers: [manager],
    password: process.env.REDIS_PASSWORD,
    safeDelivery: true,
    drain: true, // up to rpc 3.7, set the variable IMQ_SHUTDOWN_TIMEOUT=20000 instead
    drainTimeout: 20_000,
});

async function main() {
    serveProbes(manager).listen(process.env.PROBES_PORT ?? 9464);
    await service.start();
    await manager.ready({ signal: AbortSignal.timeout(30_000) });
}

main();
