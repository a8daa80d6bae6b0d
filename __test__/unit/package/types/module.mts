// Compiled as an ES module under nodenext, but never run.

import { RustUDPClusterManager, clusterOptions } from 'imqueue-udp-cluster';
import udp from 'imqueue-udp-cluster';
import { serveProbes } from 'imqueue-udp-cluster/probes';
import { setDefaultManager } from 'imqueue-udp-cluster/default-manager';
import type { IMQOptions } from '@imqueue/core';

const named: NonNullable<IMQOptions['clusterManagers']> = [new RustUDPClusterManager()];
const viaDefault: NonNullable<IMQOptions['clusterManagers']> = [new udp.UDPClusterManager()];
const options: Partial<IMQOptions> = clusterOptions();

const probes = serveProbes(new RustUDPClusterManager());

setDefaultManager(new RustUDPClusterManager());

export { named, options, probes, viaDefault };
