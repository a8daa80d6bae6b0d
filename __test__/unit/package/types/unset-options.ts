// Compiled, never run. Every optional setting accepts `undefined`, even with
// `exactOptionalPropertyTypes`.

import {
    Announcer,
    DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS,
    RustUDPClusterManager,
    type AnnouncerOptions,
    type BrokerCredentials,
    type RoutingOptions,
    type RustUDPClusterManagerOptions,
} from 'imqueue-udp-cluster';
import { startFleet, type FleetOptions, type TestBrokerOptions } from 'imqueue-udp-cluster/testing';

declare function unset<Options>(): Record<keyof Options, undefined>;

new RustUDPClusterManager(unset<RustUDPClusterManagerOptions>()).ready({ signal: undefined });
new RustUDPClusterManager({
    credentials: () => ({ ...unset<BrokerCredentials>(), password: 'secret' }),
    routing: unset<RoutingOptions>(),
});
new Announcer({ ...unset<AnnouncerOptions>(), host: '10.0.0.1', port: 6379 });
startFleet(unset<FleetOptions>()).then(fleet => fleet.add(unset<TestBrokerOptions>()));

// The defaults are always set.
export const port: number = DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS.port;
