// The parts of @imqueue/core 3.x that our types depend on. They're based on its documentation,
// since we only have 2.x installed.

export interface ILogger {
    log(...args: unknown[]): void;
    info(...args: unknown[]): void;
    warn(...args: unknown[]): void;
    error(...args: unknown[]): void;
}

export interface IServerInput {
    id?: string;
    host: string;
    port: number;
}

export interface IMessageQueueConnection extends IServerInput {
    username?: string;
    password?: string;
}

export interface ICluster {
    add: <T extends IMessageQueueConnection>(server: IServerInput) => T;
    remove: (server: IServerInput) => void;
    find: <T extends IMessageQueueConnection>(server: IServerInput) => T | undefined;
}

export interface InitializedCluster extends ICluster {
    id: string;
}

export declare abstract class ClusterManager {
    protected clusters: InitializedCluster[];
    protected constructor();
    init(cluster: ICluster): InitializedCluster;
    forEachCluster(fn: (cluster: InitializedCluster) => Promise<void> | void): Promise<void>;
    remove(cluster: string | InitializedCluster, destroy?: boolean): Promise<void>;
    abstract destroy(): Promise<void>;
}

export interface IMQOptions extends Partial<IMessageQueueConnection> {
    cluster?: IMessageQueueConnection[];
    clusterManagers?: ClusterManager[];
    logger?: ILogger;
    prefix?: string;
}

type Json = JsonObject | Json[] | boolean | null | number | string | undefined;

export interface JsonObject {
    [name: string]: Json;
}

export interface IMessageQueue {
    send(
        to: string,
        data: JsonObject,
        delay?: number,
        onError?: (error: Error) => void,
    ): Promise<string>;
}

export declare class ClusteredRedisQueue {
    send: IMessageQueue['send'];
    constructor(name: string, options?: Partial<IMQOptions>);
}

export default class IMQ {
    static create(name: string, options?: Partial<IMQOptions>): ClusteredRedisQueue;
}
