import { clusterOptions } from 'imqueue-udp-cluster';
import { serveProbes } from 'imqueue-udp-cluster/probes';
import { Orders } from './orders.js';

const [manager] = clusterOptions({ atLeastOnce: true }).clusterManagers;
const service = new Orders({
    clusterManagers: [manager],
    handleSignals: false,
    password: process.env.REDIS_PASSWORD ?? '',
});

async function shutDown() {
    try {
        await manager.shutdown({ signal: AbortSignal.timeout(20_000) });
    } catch (error) {
        console.error(error);
        process.exitCode = 1;
    }
    process.exit();
}

for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP']) {
    process.on(signal, shutDown);
}

serveProbes(manager).listen(process.env.PROBES_PORT ?? 9465);
await service.start();
