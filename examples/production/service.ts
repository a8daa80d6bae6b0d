import { clusterOptions } from 'imqueue-udp-cluster';
import { serveProbes } from 'imqueue-udp-cluster/probes';
import { Orders } from './orders.js';

const options = clusterOptions({ atLeastOnce: true, concurrency: 50, skipLateCalls: true });
const [manager] = options.clusterManagers;
const service = new Orders({ ...options, password: process.env.REDIS_PASSWORD });

serveProbes(manager).listen(process.env.PROBES_PORT ?? 9464);
await service.start();
await manager.ready({ signal: AbortSignal.timeout(30_000) });
