// Compiled, never run. rpc passes service and client options on to core, so it must accept ours.

import type { IMQClientOptions, IMQServiceOptions } from '@imqueue/rpc';
import { RustUDPClusterManager, clusterOptions } from 'imqueue-udp-cluster';

const service: Partial<IMQServiceOptions> = {
    clusterManagers: [new RustUDPClusterManager()],
    multiProcess: true,
};
const client: Partial<IMQClientOptions> = { ...clusterOptions(), timeout: 100 };

// Core's own broker list is a valid `brokers` option.
new RustUDPClusterManager({ brokers: service.cluster! });
new RustUDPClusterManager({ brokers: ['cache-1:6379', { host: 'cache-2', port: 6379 }] });
// @ts-expect-error an object needs a port
new RustUDPClusterManager({ brokers: [{ host: 'cache' }] });

export { client, service };
