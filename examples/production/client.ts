import { createInterface } from 'node:readline';
import { clusterOptions } from 'imqueue-udp-cluster';
import { serveProbes } from 'imqueue-udp-cluster/probes';
import { OrdersClient } from './orders.js';

const [manager] = clusterOptions({ atLeastOnce: true }).clusterManagers;
const client = new OrdersClient({
    clusterManagers: [manager],
    password: process.env.REDIS_PASSWORD ?? '',
    callTimeout: 60_000,
});

serveProbes(manager).listen(process.env.PROBES_PORT ?? 9466);
await client.start();
await manager.ready({ signal: AbortSignal.timeout(30_000) });

// Place an order for each line that you type.
for await (const id of createInterface({ input: process.stdin })) {
    client.place(id).then(console.log, console.error);
}
