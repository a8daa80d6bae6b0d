/**
 * Real Redis brokers for your tests.
 *
 * @module imqueue-udp-cluster/testing
 */

/// <reference types="node" />

// @ts-ignore With `"module": "node16"`, TypeScript won't import core 3.x's types from CommonJS.
import type { ILogger } from '@imqueue/core';
import type { RustUDPClusterManager, RustUDPClusterManagerOptions } from '../../index.js';

/**
 * Options for {@link startFleet}, including the manager's own, such as `atLeastOnce`. The brokers
 * use its `name`, `keyFile` and `port` (by default a free one). `address` has no effect.
 */
export interface FleetOptions extends Omit<RustUDPClusterManagerOptions, 'brokers'> {
    /**
     * How many brokers to start, from 0 to 1000.
     *
     * @defaultValue 2
     */
    brokers?: number | undefined;

    /**
     * The name or path of the Redis executable.
     *
     * @defaultValue `redis-server` or `valkey-server` on the `PATH`.
     */
    server?: string | undefined;

    /** Extra arguments for every Redis server, such as `['--maxmemory', '10mb']`. */
    args?: readonly string[] | undefined;

    /**
     * The heartbeat interval, in seconds.
     *
     * @defaultValue 0.1
     */
    interval?: number | undefined;

    /**
     * The path to `imq-announcer`, to run it as each broker's sidecar. By default, the test process
     * announces the brokers itself.
     */
    sidecar?: string | undefined;

    /**
     * Receives logs from the manager, and from every service, client and queue that uses
     * {@link Fleet.options}. Pass `console` to see them.
     *
     * @defaultValue Logs are discarded.
     */
    logger?: ILogger | undefined;
}

/** Options for {@link Fleet.add}. */
export interface TestBrokerOptions {
    /** Extra arguments for this Redis server, appended to the fleet's. */
    args?: readonly string[] | undefined;

    /**
     * Whether to announce the broker.
     *
     * @defaultValue true
     */
    announce?: boolean | undefined;
}

/** A Redis server on 127.0.0.1, without persistence, and its announcer. */
export interface TestBroker {
    /** The IP address that Redis listens on. */
    readonly host: string;

    /** The TCP port, which stays the same after a restart. */
    readonly port: number;

    /** The address as `host:port`. */
    readonly address: string;

    /** The Redis process ID, or `undefined` if it isn't running. */
    readonly pid: number | undefined;

    /** Shuts down gracefully: announces `down`, then stops Redis. Messages aren't drained. */
    stop(): Promise<void>;

    /** Simulates a crash: kills Redis with `SIGKILL` and stops heartbeats without a `down`. */
    kill(): Promise<void>;

    /** Restarts the broker after {@link stop} or {@link kill}, with no data and a new ID. */
    start(options?: Pick<TestBrokerOptions, 'announce'>): Promise<void>;

    /**
     * Simulates a hang: pauses Redis with `SIGSTOP`. Connections stay open, and the announcer keeps
     * running.
     */
    freeze(): void;

    /** Resumes Redis after {@link freeze}. */
    resume(): void;

    /** Announces `down` and stops heartbeats. Redis keeps running. */
    leave(): Promise<void>;

    /** Stops the heartbeats without a `down`. Redis keeps running. */
    silence(): Promise<void>;

    /** Restarts heartbeats, and resolves when the first one arrives. */
    announce(): Promise<void>;

    /**
     * Runs a Redis command on a new connection, and rejects if Redis returns an error. For example,
     * `call('LLEN', 'imq:Orders')` returns a queue's length, and
     * `call('CONFIG', 'SET', 'maxmemory', 1)` simulates running out of memory.
     */
    call(command: string, ...args: (string | number)[]): Promise<unknown>;
}

/** A set of local brokers with its own UDP port, separate from your development fleet. */
export interface Fleet {
    /**
     * Options for services, clients and queues in this process. Use `clusterManagers[0]` to get at
     * the manager's events and `stats()`.
     */
    readonly options: { clusterManagers: RustUDPClusterManager[]; logger: ILogger };

    /** The UDP port. Other processes can join with `new RustUDPClusterManager({ port })`. */
    readonly port: number;

    /** All brokers, oldest first. Stopped brokers stay in the list. */
    readonly brokers: readonly TestBroker[];

    /**
     * Starts another broker, and resolves once it's discovered. If Redis fails to start, the error
     * includes its log.
     */
    add(options?: TestBrokerOptions): Promise<TestBroker>;

    /** Stops all brokers and deletes their files. Destroy your services and clients first. */
    stop(): Promise<void>;

    /** Calls {@link stop} when a fleet declared with `await using` goes out of scope. */
    [Symbol.asyncDispose](): Promise<void>;
}

/**
 * Starts real Redis servers and their announcers for a test. The servers exit with this process,
 * even if it's killed with `SIGKILL`.
 *
 * @returns A promise that resolves once every broker has been discovered.
 * @throws `TypeError` or `RangeError` if an option is invalid.
 * @throws `Error` with code `ERR_NO_REDIS_SERVER` if Redis isn't installed.
 *
 * @example
 * ```ts
 * const fleet = await startFleet({ brokers: 2 });
 * const service = new Orders(fleet.options);
 * ```
 */
export declare function startFleet(options?: FleetOptions): Promise<Fleet>;
