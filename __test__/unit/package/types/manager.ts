// Compiled, never run. Valid usage must type-check, and invalid usage must not.

import IMQ, { ClusteredRedisQueue, type ILogger, type IMQOptions } from '@imqueue/core';
import {
    DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS,
    RustUDPClusterManager,
    UDPClusterManager,
    type ClusterServer,
    type ClusterServerInfo,
    type ClusterStats,
    type ICluster,
    type InitializedCluster,
    type RustUDPClusterManagerOptions,
} from 'imqueue-udp-cluster';

declare const logger: ILogger;

/** The signature of pino's log methods. */
interface LogFn {
    <T extends object>(obj: T, msg?: string, ...args: unknown[]): void;
    (obj: unknown, msg?: string, ...args: unknown[]): void;
    (msg: string, ...args: unknown[]): void;
}
declare const pino: { info: LogFn; warn: LogFn; error: LogFn };

// Core's `clusterManagers` option accepts our manager.
const options: Partial<IMQOptions> = {
    clusterManagers: [new RustUDPClusterManager(), new UDPClusterManager({ port: 63001 })],
};
IMQ.create('service', options);
new ClusteredRedisQueue('service', { clusterManagers: [new RustUDPClusterManager({ logger })] });

// Options.
const full: RustUDPClusterManagerOptions = {
    ...DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS,
    address: '10.0.1.255',
    limitedAddress: '255.255.255.255',
    logger,
    name: ['imq-broker', 'other'],
};
new RustUDPClusterManager(full);
new RustUDPClusterManager({ name: 'imq-broker', maxBrokers: 16, relay: false });
new RustUDPClusterManager({ workerExecArgv: [] });
// @ts-expect-error `port` must be a number
new RustUDPClusterManager({ port: '63000' });
// @ts-expect-error there is no such option
new RustUDPClusterManager({ ports: 63000 });
// @ts-expect-error a logger needs `info`, `warn` and `error`
new RustUDPClusterManager({ logger: { log() {} } });
new RustUDPClusterManager({ logger: console });
new RustUDPClusterManager({ logger: pino });
// @ts-expect-error `name` can't be a number
new RustUDPClusterManager({ name: 7 });

// Members.
const manager = new RustUDPClusterManager();
declare const cluster: ICluster;
const initialized: InitializedCluster = manager.init(cluster);
const id: string = initialized.id;
const removed: Promise<void> = manager.remove(id);
const removedToo: Promise<void> = manager.remove(initialized, false);
const destroyed: Promise<void> = manager.destroy();
const each: Promise<void> = manager.forEachCluster(({ id: _id }) => undefined);
const any: Promise<void> = manager.anyCluster(async ({ remove: _remove }) => undefined);
const listening: boolean = manager.listening;
const chained: RustUDPClusterManager = manager.unref().ref();
const info: ClusterServerInfo | undefined = manager.servers[0];
const seen: number | undefined = info?.lastSeen;
const stats: ClusterStats = manager.stats();
const count: number = stats.discovery.rejected.interval + stats.outbox.evicted;
export { any, chained, count, destroyed, each, listening, removed, removedToo, seen };
// @ts-expect-error read-only property
manager.listening = true;
// @ts-expect-error read-only property
manager.servers = [];
// @ts-expect-error the `ICluster` methods are missing
manager.init({});
// @ts-expect-error protected, as in core
void manager.clusters;

// `sendAndConfirm()` accepts what `send()` does.
const queue = IMQ.create('Jobs', options);
declare const job: Parameters<typeof queue.send>[1];
export const jobId: Promise<string> = manager.sendAndConfirm(queue, 'Jobs', job);
manager.sendAndConfirm(new ClusteredRedisQueue('Jobs'), 'Jobs', { tags: ['a', null] }, 1000);
// @ts-expect-error the queue is missing
manager.sendAndConfirm('Jobs', job);
// @ts-expect-error a job must be JSON
manager.sendAndConfirm(queue, 'Jobs', { size: 1n });

// The type of a handler in @imqueue/job.
declare function onPop(
    handler: (job: { to: string }) => number | void | Promise<number | void>,
): void;
onPop(manager.withRetries(({ to }) => to.length));
onPop(manager.withRetries(async ({ to }) => void to.trim()));
// @ts-expect-error the job has no such property
onPop(manager.withRetries(({ from }) => void from));

// Events.
manager.on('add', server => {
    const { transport, type, ...others }: ClusterServer = server;
    const transports: 'plain' | 'tls' | undefined = transport;
    const types: 'up' | 'down' = type;
    return [transports, types, others.timeout.toFixed()];
});
manager.once('remove', ({ host, port }) => `${host.trim()}:${port.toFixed()}`);
manager.on('update', (server, previousId) => server.id === previousId);
manager.on('listening', ({ address, port }) => `${address.trim()}:${port.toFixed()}`);
manager.on('close', () => undefined).off('close', () => undefined);
// @ts-expect-error a server has no such property
manager.on('add', server => server.hostname);
// @ts-expect-error `close` has no arguments
manager.on('close', (reason: string) => reason);

// Subclasses.
class Counting extends RustUDPClusterManager {
    added = 0;

    constructor() {
        super({ port: 63001 });
        this.on('add', () => {
            this.added += 1;
        });
    }

    get size(): number {
        return this.clusters.length;
    }
}
const subclassed: IMQOptions['clusterManagers'] = [new Counting()];
export { subclassed };

// Our options are all optional, but the types that we share with core keep their required fields.
export const few: import('imqueue-udp-cluster').RustUDPClusterManagerOptions = {
    atLeastOnce: true,
};
export const asInCore: import('imqueue-udp-cluster').UDPClusterManagerOptions =
    DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS;
export const nextPort: number = asInCore.port + 1;
