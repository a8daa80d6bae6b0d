import type { CircuitCause, SendError } from '../../index.js';

/** Gets the events of a native transport. `crates/transport/src/api.rs` explains each of them. */
export interface TransportSink {
    onMessages(consumer: number, batch: number, endpoint: string, packets: string[]): void;
    onTimedOut(message: number): void;
    onPublished(consumer: number, payload: string): void;
    onAccepted(ticket: number): void;
    onConfirmed(tickets: number[]): void;
    onFailed(
        tickets: number[],
        firstTicket: number,
        count: number,
        code: SendError['code'],
        target: string,
        cause: string,
    ): void;
    onDone(request: number, result: number): void;
    onRequestFailed(request: number, code: SendError['code'], cause: string): void;
    onLost(endpoint: string): void;
    onCircuit(
        endpoint: string,
        isOpen: boolean,
        reason: CircuitCause['reason'],
        message: string,
    ): void;
    onCredentialsWanted(id: number, host: string, port: number, serverName: string): void;
    onConsumerFailed(consumer: number, step: string, message: string): void;
    onLog(
        level: 'info' | 'warn' | 'error',
        code: string,
        subject: string,
        message: string,
        count: number,
    ): void;
}

/** A queue, as a reader or a subscriber of a transport. None of its functions may throw. */
export interface Consumer {
    id: number;
    /** Takes a message or an event. A message also has the broker that it came from, and an id. */
    receive(packet: string, endpoint: string, id: number): void;
    /** Whether a reader takes a message now. */
    wantsMore?(): boolean;
    /** Whether a reader should take only one message for each read. */
    isBusy?(): boolean;
    onError(error: Error, step: string): void;
}

/** What we read of the options of a queue. Some exist only in newer cores. */
export interface QueueOptions {
    /** Of an rpc client, in ms. */
    callTimeout?: number;
    cleanup?: boolean;
    cleanupFilter?: string;
    clusterManagers?: unknown[];
    compressAbove?: number;
    /** Of ioredis. Core ignores it, and so do we. */
    db?: unknown;
    handleSignals?: boolean;
    logger?: { error(...args: unknown[]): void };
    password?: string;
    prefix?: string;
    publishFanOut?: boolean;
    publishSettleTime?: number;
    safeDelivery?: boolean;
    safeDeliveryTtl?: number;
    tls?: boolean | import('node:tls').ConnectionOptions;
    useGzip?: boolean;
    username?: string;
    watcherCheckDelay?: number;
}

/** The public members of core's `RedisQueue` that we use. */
export interface CoreQueue extends NodeJS.EventEmitter {
    name: string;
    options: QueueOptions;
}
