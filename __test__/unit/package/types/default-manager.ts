// Compiled, never run.
import { RustUDPClusterManager, clusterOptions } from 'imqueue-udp-cluster';
import { setDefaultManager } from 'imqueue-udp-cluster/default-manager';

setDefaultManager(new RustUDPClusterManager());
setDefaultManager(clusterOptions().clusterManagers[0]);
// @ts-expect-error it takes the manager, not the options that hold it
setDefaultManager(clusterOptions());
