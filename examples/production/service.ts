import { clusterOptions } from 'imqueue-udp-cluster';
import { serveProbes } from 'imqueue-udp-cluster/probes';
import { Orders } from './orders.js';

const [manager] = clusterOptions({
    atLeastOnce: true,
    concurrency: 50,
    skipLateCalls: true,
}).clusterManagers;
const options = {
    clusterManagers: [manager],
    password: process.env.REDIS_PASSWORD ?? '',
    drain: true,
    drainTimeout: 20_000,
};

serveProbes(manager).listen(process.env.PROBES_PORT ?? 9465);
await new Orders(options).start();
