/// <reference types="node" />

import type { ILogger } from '@imqueue/core';
import type { RustUDPClusterManager, RustUDPClusterManagerOptions } from '../../index.js';

/**
 * Options for {@link startFleet}, including the manager's own, such as `atLeastOnce`. The brokers
 * use its `name`, `keyFile` and `port` (by default a free one). `address` has no effect.
 */
export interface FleetOptions extends Omit<RustUDPClusterManagerOptions, 'brokers'> {
    /** How many brokers to start, from 0 to 1000. @defaultValue 2 */
    brokers?: number;

    /**
     * Name or path of the Redis server.
     *
     * @defaultValue `redis-server` or `valkey-server` of the PATH
     */
    server?: string;

    /** More arguments for each Redis, such as `['--maxmemory', '10mb']`. */
    args?: readonly string[];

    /** Seconds between two heartbeats of a broker. @defaultValue 0.1 */
    interval?: number;

    /**
     * Path of `imq-announcer`, which then runs as the sidecar of each broker. By default, this
     * process announces the brokers.
     */
    sidecar?: string;

    /**
     * Gets the log of the manager, and of all services, clients and queues that use
     * {@link Fleet.options}.
     *
     * @defaultValue no log
     */
    logger?: ILogger;
}

/** Options of {@link Fleet.add}. */
export interface TestBrokerOptions {
    /** Arguments for this Redis, which follow the arguments of the fleet. */
    args?: readonly string[];

    /** Whether to announce the broker. @defaultValue true */
    announce?: boolean;
}

/** A Redis server on 127.0.0.1, without persistence, and its announcer. */
export interface TestBroker {
    readonly host: string;

    /** The TCP port, which stays the same after a restart. */
    readonly port: number;

    /** `host:port` */
    readonly address: string;

    /** The process id of Redis, or `undefined` if Redis does not run. */
    readonly pid: number | undefined;

    /** A graceful shutdown: announces `down`, and stops Redis. The messages are not moved. */
    stop(): Promise<void>;

    /** A crash: kills Redis by SIGKILL. The heartbeats stop without a `down`. */
    kill(): Promise<void>;

    /** Starts the broker again after {@link stop} or {@link kill}, empty and with a new id. */
    start(options?: Pick<TestBrokerOptions, 'announce'>): Promise<void>;

    /**
     * A hang: pauses Redis by SIGSTOP. The connections stay open, and the announcer keeps running.
     */
    freeze(): void;

    /** Ends a {@link freeze}. */
    resume(): void;

    /** Announces `down`. Redis keeps running. */
    leave(): Promise<void>;

    /** Stops the heartbeats without a `down`. Redis keeps running. */
    silence(): Promise<void>;

    /** Starts the heartbeats again. Resolves when the first heartbeat has arrived. */
    announce(): Promise<void>;

    /**
     * Runs a Redis command on a new connection, such as `call('LLEN', 'imq:Orders')`. Rejects on an
     * error reply.
     */
    call(command: string, ...args: (string | number)[]): Promise<unknown>;
}

/** Brokers on this machine, with a UDP port of their own. */
export interface Fleet {
    /** Options for the services, clients and queues of this process. */
    readonly options: { clusterManagers: RustUDPClusterManager[]; logger: ILogger };

    /** The UDP port. Another process joins by `new RustUDPClusterManager({ port })`. */
    readonly port: number;

    /** All brokers, oldest first. Stopped brokers stay in the list. */
    readonly brokers: readonly TestBroker[];

    /**
     * Starts one more broker. Resolves when the broker is discovered. Rejects with the log of a
     * Redis that does not start.
     */
    add(options?: TestBrokerOptions): Promise<TestBroker>;

    /** Ends all brokers, and removes their files. Destroy your services and clients first. */
    stop(): Promise<void>;

    /** Calls {@link stop} at the end of a block: `await using fleet = await startFleet()`. */
    [Symbol.asyncDispose](): Promise<void>;
}

/**
 * Starts real Redis servers and their announcers, for a test. The servers end with this process,
 * even after SIGKILL.
 *
 * @returns a promise that resolves when all brokers are discovered. The promise rejects with a
 *     `TypeError` or `RangeError` for a wrong option, and with the `code` `ERR_NO_REDIS_SERVER` if
 *     no Redis is installed
 *
 * @example
 * ```ts
 * const fleet = await startFleet({ brokers: 2 });
 * const service = new Orders(fleet.options);
 * ```
 */
export declare function startFleet(options?: FleetOptions): Promise<Fleet>;
