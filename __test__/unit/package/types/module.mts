// Compiled as an ES module under node16 and nodenext, but never run.

import { RustUDPClusterManager, clusterOptions } from 'imqueue-udp-cluster';
import udp from 'imqueue-udp-cluster';
import { serveProbes } from 'imqueue-udp-cluster/probes';
import { setDefaultManager } from 'imqueue-udp-cluster/default-manager';
import { startFleet } from 'imqueue-udp-cluster/testing';
import * as register from 'imqueue-udp-cluster/register';
import type { IMessageQueue, IMQOptions } from '@imqueue/core';

const named: NonNullable<IMQOptions['clusterManagers']> = [new RustUDPClusterManager()];
const viaDefault: NonNullable<IMQOptions['clusterManagers']> = [new udp.UDPClusterManager()];
const options: Partial<IMQOptions> = clusterOptions();

const probes = serveProbes(new RustUDPClusterManager());

setDefaultManager(new RustUDPClusterManager());

// Our declarations are CommonJS, but core's types must not become `any` in them.
declare const queue: IMessageQueue;

await new RustUDPClusterManager().sendAndConfirm(queue, 'Mail', {});
// @ts-expect-error: not a queue
await new RustUDPClusterManager().sendAndConfirm('Mail', 'Mail', {});
// @ts-expect-error: not a logger
await startFleet({ logger: 'console' });

export { named, options, probes, register, viaDefault };
