// Compiled, never run.
import { RustUDPClusterManager } from 'imqueue-udp-cluster';
import { registerMetrics, serveProbes } from 'imqueue-udp-cluster/probes';
import { register } from 'prom-client';

const manager = new RustUDPClusterManager({
    brokers: ['rediss://cache:6380'],
    credentials: async ({ host }) => ({ expiresAt: new Date(), password: host, username: 'app' }),
});

serveProbes(manager).listen(9465).close();
registerMetrics(manager, register);
registerMetrics(manager, {
    contentType: 'text/plain',
    metrics: async () => '',
    registerMetric() {},
});
// @ts-expect-error the registry is required
registerMetrics(manager);
// @ts-expect-error `credentials` must return an object
export const wrong = new RustUDPClusterManager({ credentials: () => 'token' });
