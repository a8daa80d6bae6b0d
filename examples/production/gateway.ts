import { once } from 'node:events';
import { createServer } from 'node:http';
import { clusterOptions } from 'imqueue-udp-cluster';
import { serveProbes } from 'imqueue-udp-cluster/probes';
import { OrdersClient } from './orders.js';

const [manager] = clusterOptions({ atLeastOnce: true }).clusterManagers;
const client = new OrdersClient({
    clusterManagers: [manager],
    handleSignals: false,
    password: process.env.REDIS_PASSWORD ?? '',
    callTimeout: 60_000,
});

// Places an order for each request: curl -X POST localhost:3000/ORDER_ID
const server = createServer(async (request, response) => {
    const id = (request.url ?? '').slice(1);
    const body = await client.place(id).catch(error => {
        console.error(error);
        response.statusCode = 502;
    });

    // A busy keep-alive connection would hold a closed server open.
    if (!server.listening) {
        response.setHeader('Connection', 'close');
    }
    response.end(body);
});

async function shutDown() {
    const signal = AbortSignal.timeout(20_000);

    try {
        await once(server.close(), 'close', { signal });
        await manager.shutdown({ signal });
    } catch (error) {
        console.error(error);
        process.exitCode = 1;
    }
    process.exit();
}

for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP']) {
    process.on(signal, shutDown);
}

serveProbes(manager).listen(process.env.PROBES_PORT ?? 9467);
await client.start();
server.listen(process.env.PORT ?? 3000);
