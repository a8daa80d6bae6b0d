/// <reference types="node" />

import type { EventEmitter } from 'node:events';
import type { IMQOptions } from '@imqueue/core';

/**
 * The abstract class `ClusterManager` of the `@imqueue/core` that is installed, 2.x or 3.x.
 *
 * It has a protected member, so only classes that extend it can be used as `clusterManagers`. Not every
 * version exports it by name.
 */
type CoreClusterManager = NonNullable<IMQOptions['clusterManagers']>[number];
declare const CoreClusterManager: new () => CoreClusterManager;

/**
 * The object through which a manager gives brokers to a queue of `@imqueue/core`. It has the
 * functions `add`, `remove` and `find`. In tests, any object with these functions will do.
 */
export type ICluster = Parameters<CoreClusterManager['init']>[0];

/** A cluster that a manager keeps up to date. Its `id` identifies it. */
export type InitializedCluster = ReturnType<CoreClusterManager['init']>;

/** Whether clients connect to a broker with TLS. */
export type ClusterTransport = 'plain' | 'tls';

/**
 * Where log lines go. `console`, a pino logger and an `ILogger` of `@imqueue/core` all fit.
 *
 * Each warning and error ends with its code in brackets, such as `[outboxFull]`.
 * docs/troubleshooting.md has a section for each code.
 */
export interface Logger {
    info(message: string): void;
    warn(message: string): void;
    error(message: string): void;
}

/** The broker for which {@link CredentialsProvider} is called. */
export interface CredentialsQuery {
    /**
     * The host, as in the broker's entry in `brokers` or in its heartbeat. For a `dns+` entry, this
     * is one of the addresses of the name. An IPv6 address has no brackets.
     */
    host: string;
    /** The TCP port of the broker. */
    port: number;
    /** For a `dns+` entry: the name in that entry. Otherwise the same as `host`. */
    serverName: string;
}

/** A login for one broker. */
export interface BrokerCredentials {
    /** The ACL user. Without one, the default user logs in. */
    username?: string;
    /** A password or a token. It must not be empty. */
    password: string;
    /**
     * When the token expires, as a `Date` or in ms since 1970. The time must be in the future.
     * Without this field, a connection logs in only once.
     */
    expiresAt?: Date | number;
}

/** The type of the option {@link RustUDPClusterManagerOptions.credentials}. */
export type CredentialsProvider = (
    broker: CredentialsQuery,
) => BrokerCredentials | PromiseLike<BrokerCredentials>;

/**
 * Options of {@link RustUDPClusterManager}. It accepts all options of `UDPClusterManager` in `@imqueue/core`, with
 * the same defaults.
 *
 * @remarks
 * `undefined` means the default. A value of the wrong type throws a `TypeError`, and one out of range a
 * `RangeError`. An unknown option is ignored, with a warning in the log.
 */
export interface RustUDPClusterManagerOptions {
    /**
     * A fixed list of brokers, such as `['redis-1:6379', '10.0.0.7:6379', '[fd00::7]:6379']`. The entry
     * `'dns+redis.default.svc:6379'` stands for all addresses of that name, and is looked up every 2 s.
     * An entry can also be a URL with a login of its own: `'rediss://user:password@cache.example.com:6380'`.
     *
     * @remarks
     * The login of a URL replaces {@link credentials} and the login of the queues, for that broker only. `rediss://` switches
     * TLS on for that broker, and `redis://` never switches the option `tls` of a queue off. Percent-encode special characters in
     * the user and the password. A database other than 0 is refused. No log line, error or statistic shows the login.
     *
     * With a list, no UDP port is opened, unless you also set {@link port}. A bad entry throws a
     * `RangeError` that names the entry. Two addresses of the same Redis count as one broker. A broker
     * that is down is retried without a limit, and a failed lookup removes no broker. If an address
     * leaves the DNS, its broker is still read until that broker has had no messages for a minute.
     *
     * @defaultValue none: brokers are found by their heartbeats
     */
    brokers?: readonly string[];

    /**
     * Provides a login that changes, such as a token of a cloud provider. It replaces `username` and `password` of the queues.
     *
     * @remarks
     * The function is called for each new connection, and a process has several connections to each broker. So cache a token
     * that is expensive to get. If the result has `expiresAt`, each open connection calls the function again when half of the
     * remaining time has passed, and logs in again without closing.
     *
     * If the function throws or takes more than 5 s, the log has a warning with the code `credentialsFailed`, and the function
     * is called again later. Meanwhile, new connections use the last result for their broker, until that expires or is refused.
     * docs/managed-redis.md has examples.
     *
     * @defaultValue none
     */
    credentials?: CredentialsProvider;

    /**
     * The UDP port that brokers announce to: an integer from 1 to 65535.
     *
     * @remarks
     * Several processes can use the same port. If another program does not share it, the log says so, and
     * the manager retries until the port is free.
     *
     * @defaultValue 63000
     */
    port?: number;

    /**
     * The broadcast address of one network, such as `10.0.1.255`. Only brokers that announce themselves
     * there are used.
     *
     * @remarks
     * `255.255.255.255`, `0.0.0.0`, an empty string and the value of {@link limitedAddress} mean all
     * networks. If this host has no such network, the log says so, and the manager waits for it.
     *
     * @defaultValue '255.255.255.255'
     */
    address?: string;

    /**
     * An IPv4 address that stands for all networks if {@link address} has the same value.
     */
    limitedAddress?: string;

    /**
     * The grace period for a late heartbeat, in milliseconds: a number from 0 to 2^31.
     *
     * @remarks
     * A broker is removed from {@link RustUDPClusterManager.servers} if no heartbeat comes for its interval
     * plus this time. Queues then keep the broker while it replies to PING. Set this to at least two
     * intervals, since a heartbeat can get lost.
     *
     * @defaultValue 5000
     */
    aliveTimeoutCorrection?: number;

    /**
     * Whether to remove brokers whose heartbeats stop. If false, {@link RustUDPClusterManager.servers} keeps
     * a broker until it announces that it leaves.
     *
     * @defaultValue true, or the environment variable `IMQ_UDP_CLUSTER_MANAGER_ALIVE_CHECK`: 1, true, yes
     * or on; 0, false, no or off
     */
    useAliveCheck?: boolean;

    /**
     * Has no effect. It exists so that your options for core's manager still work. The option
     * `handleSignals` of a queue does apply: see docs/compatibility.md.
     *
     * @defaultValue true
     */
    handleSignals?: boolean;

    /**
     * Gets the log lines: at most one a minute for each cause. Each warning and error ends with its
     * code in brackets, such as `[option]`.
     *
     * @defaultValue `console`
     */
    logger?: Logger;

    /**
     * Use only brokers with this name, or with one of these names. `stats().discovery.ignored.name` counts the others.
     *
     * @remarks
     * Set it if several fleets use one network.
     *
     * @defaultValue all names
     */
    name?: string | readonly string[];

    /**
     * A file with the keys of your fleet. Brokers have to sign their announcements with one of them.
     *
     * @remarks
     * The file has one key a line, of 16 to 256 characters. It is read again when it changes.
     *
     * @defaultValue the environment variable `IMQ_FLEET_KEY_FILE`
     */
    keyFile?: string;

    /**
     * What to do with brokers that do not sign with a key of {@link keyFile}: `require` ignores them, `warn`
     * uses them and names them in the log, and `off` uses them.
     *
     * @defaultValue the environment variable `IMQ_FLEET_SIGNATURES`. Without it, `require` if there is a key
     * file, and `off` if there is none
     */
    signatures?: 'off' | 'warn' | 'require';

    /**
     * The maximum number of brokers: an integer from 1 to 1,000,000.
     *
     * @remarks
     * This limits the memory that forged announcements can use. Set it well above the size of your fleet. When
     * it is reached, a new broker replaces one that has been silent for 10 s. If no broker is silent, the new
     * one is ignored, and a warning is logged.
     *
     * @defaultValue 1024
     */
    maxBrokers?: number;

    /**
     * Whether to relay unicast announcements to the other processes of this host.
     *
     * @remarks
     * Linux gives a unicast to only one of the processes that share a port, such as those of a Kubernetes
     * pod. Without this, the other processes would not hear all brokers.
     *
     * @defaultValue true
     */
    relay?: boolean;

    /**
     * Whether to leave unicast announcements to the other processes of this host, which relay them.
     *
     * @remarks
     * This is for tools on the host of a service. The service still gets all announcements, even while the tool is
     * paused. It works on Linux only, and has no effect elsewhere.
     *
     * @defaultValue false
     */
    passive?: boolean;

    /**
     * Whether to leave the messages to `@imqueue/core`. The manager then only calls `add`, `remove` and `find`
     * of a cluster, as core's own manager does.
     *
     * @remarks
     * This switches off the transport: failover, batches, and all that docs/compatibility.md lists.
     *
     * @defaultValue false
     */
    discoveryOnly?: boolean;

    /**
     * Enables at-least-once delivery, so that calls survive the loss of a broker, a service process
     * or both. Set it in both services and clients. Handlers can run twice, so they must be
     * idempotent.
     *
     * @remarks
     * The sender keeps a copy of each message in an in-memory *outbox*, and resends it if the broker
     * fails. It keeps a job until a consumer takes it, and a call until it is answered or times out.
     * Consumers hold a *lease* on each message they handle, so another process can take over after a
     * crash. You don't need core's `safeDelivery` option, and setting it to `false` has no effect.
     *
     * Requires Redis 6.2 or newer. Throws a `RangeError` if combined with {@link discoveryOnly}. See
     * docs/guarantees.md.
     *
     * @defaultValue false
     */
    atLeastOnce?: boolean;

    /**
     * The largest message or event that is sent or read, also without compression: an integer from 1,000,000 to 2^29 bytes.
     * It protects the memory of a service from a hostile broker and from a compression bomb.
     *
     * @remarks
     * `send()` and `publish()` reject a larger message, with the code `ERR_MESSAGE_TOO_LARGE`. A larger
     * rpc reply is replaced by the error `ERR_UNSENDABLE_REPLY`.
     *
     * A sender with a higher limit can still write such a message, and the reader then logs it. With
     * `atLeastOnce`, a request or a plain message becomes a dead letter. Anything else is dropped.
     *
     * @defaultValue 33,554,432, which is 32 MiB
     */
    maxMessageBytes?: number;

    /**
     * The size limit of the outbox of {@link atLeastOnce}, in bytes: an integer from 1024 to 2^32.
     * All queues of this manager that have the same login share one outbox.
     *
     * @remarks
     * Each message counts with the size of its packet plus 800 bytes, and so does the request of
     * each unanswered call. Above the limit, the outbox discards copies: first those above 100 kB,
     * and then the oldest. Those messages stay on their broker, but are lost if that broker loses
     * its data.
     *
     * @defaultValue 64,000,000
     */
    maxOutboxBytes?: number;

    /**
     * The concurrency limit: how many messages of one queue this process handles at once. An
     * integer from 1 to 1,000,000. A message takes up a slot until the promises of its listeners
     * have settled. Further messages wait in Redis, where other consumers can take them.
     *
     * @remarks
     * A handler that waits for a call to its own service keeps its slot meanwhile. A burst of such calls can use up all
     * slots, and the service then stands still until {@link handlerTimeout}. Set no limit for such a service.
     *
     * The limit does not apply to the replies to an rpc client.
     * Together with {@link discoveryOnly}, it throws a `RangeError`.
     *
     * @defaultValue no limit
     */
    concurrency?: number;

    /**
     * The longest time that the handlers of one message may take: from 100 to 2^40 ms. After that
     * time, the log has a warning, and the message no longer counts towards {@link concurrency}.
     * With `atLeastOnce`, the message is also retried, and the timeout counts as one crash of that
     * message. At its fifth crash, a message becomes a dead letter.
     *
     * @remarks
     * JavaScript cannot cancel a handler, so the handler goes on. If it replies later, that reply is still sent.
     * Together with {@link discoveryOnly}, this option throws a `RangeError`.
     *
     * @defaultValue 30 minutes, or the `safeDeliveryTtl` of the queue if that is longer
     */
    handlerTimeout?: number;

    /**
     * Whether a service drops an rpc request whose caller has given up, instead of running it. The
     * service then recovers from an overload or an outage within seconds. A skipped call gets no reply.
     *
     * @remarks
     * Only a request from a client with this package and a `callTimeout` is skipped, and never a delayed one.
     * While the service stays overloaded, the limit is half of that timeout. A service with async handlers
     * also needs {@link concurrency}. docs/overload.md has the rule and its limits.
     * Together with {@link discoveryOnly}, this option throws a `RangeError`.
     *
     * @defaultValue false
     */
    skipLateCalls?: boolean;

    /**
     * The timings with which brokers are chosen and given up. An unknown name throws a
     * `RangeError`, and so does this option together with {@link discoveryOnly}.
     */
    routing?: RoutingOptions;
}

/**
 * The timings of routing. Each value is a number of milliseconds from 100 to 2^31.
 * docs/routing.md has the defaults.
 *
 * Several timings measure *silence*: the time in which a broker has an open request, but neither
 * accepts a byte of that request nor sends a reply. Silence is checked 20 times a second.
 */
export interface RoutingOptions {
    /**
     * If a broker's reply lags behind those of the other brokers by this time, its circuit breaker
     * opens.
     */
    slowAfter?: number;
    /** After this silence, the senders of unconfirmed messages get `ERR_OUTCOME_UNKNOWN`. */
    writeTimeout?: number;
    /**
     * How long a message waits while no broker accepts writes. Then its sender gets
     * `ERR_NO_BROKER`.
     */
    sendTimeout?: number;
    /**
     * After this silence plus one round trip, a broker is `hung`. With `atLeastOnce`, its messages
     * are then written to another broker.
     */
    hungAfter?: number;
    /** With `atLeastOnce`: if a client cannot read from a broker for this time, it sends that broker's unanswered calls again. */
    resendAfter?: number;
}

/** The defaults of {@link RustUDPClusterManagerOptions}. Each constructor reads them. */
export declare const DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS: RustUDPClusterManagerOptions &
    Required<
        Pick<
            RustUDPClusterManagerOptions,
            | 'port'
            | 'address'
            | 'aliveTimeoutCorrection'
            | 'useAliveCheck'
            | 'handleSignals'
            | 'logger'
            | 'maxBrokers'
            | 'relay'
            | 'passive'
            | 'discoveryOnly'
            | 'atLeastOnce'
            | 'maxMessageBytes'
            | 'maxOutboxBytes'
            | 'skipLateCalls'
        >
    >;

/**
 * A broker, as clusters and event listeners get it. Each receiver gets a new object, and may change
 * it.
 */
export interface ClusterServer {
    /** Changes when the broker restarts. For a broker of a list: `host:port`. */
    id: string;

    /** The name of the broker's fleet. For a broker of a list: its entry, without the login. */
    name: string;

    /** `down` if the broker has announced that it leaves, and otherwise `up`. */
    type: 'up' | 'down';

    /** Host name or address to connect to. An IPv6 address has no brackets. */
    host: string;

    /** TCP port to connect to. */
    port: number;

    /** Its heartbeat interval, in milliseconds. 0 for a broker of a list. */
    timeout: number;

    /**
     * Whether the broker uses TLS, if it announces that. This is only information: to connect with
     * TLS, set the option `tls` of your queues.
     */
    transport?: ClusterTransport;
}

/** A broker at this moment, from {@link RustUDPClusterManager.servers}. */
export interface ClusterServerInfo {
    /** Changes when the broker restarts. For a broker of a list: `host:port`. */
    id: string;

    /** The name of the broker's fleet. For a broker of a list: its entry, without the login. */
    name: string;

    /** Host name or address to connect to. An IPv6 address has no brackets. */
    host: string;

    /** TCP port to connect to. */
    port: number;

    /** Whether the broker uses TLS; `undefined` if it does not say. */
    transport: ClusterTransport | undefined;

    /** When its last heartbeat arrived, as Unix time in milliseconds. For a broker of a list: now. */
    lastSeen: number;

    /**
     * Who sent the last heartbeat: `address:port`, or `relay` if another process of this host has
     * relayed the heartbeat. For a broker of a list: `dns` if it comes from a `dns+` entry, and
     * otherwise `list`.
     */
    source: string;
}

/**
 * The result of {@link RustUDPClusterManager.stats}. While the manager runs, the counters never go
 * down. The exceptions are `brokers`, and the values in `outbox` and `queues` that describe the
 * present.
 */
export interface ClusterStats {
    /** Counters for heartbeats, and for brokers that join and leave. */
    discovery: DiscoveryStats;

    /**
     * The state and the counters of each broker that the queues use now, by `host:port`. Empty with
     * `discoveryOnly`.
     */
    brokers: Record<string, BrokerStats>;

    /** The queues that have fallen back to `discoveryOnly`. Each key is the name of a queue, and its value is the reason. */
    discoveryOnly: Record<string, string>;

    /** What has gone wrong since the start. The log has a line for each. */
    failures: {
        /** The messages that no broker has confirmed. Some of them may still have arrived. */
        messages: number;
        /** The events of `publish()` that no broker has confirmed. */
        events: number;
        /**
         * How often a subscription lost its connection or its broker. Events in the gap are
         * lost.
         */
        cutSubscriptions: number;
        /** The messages and events that were not sent or not read, because they had more than `maxMessageBytes`. */
        tooLarge: number;
    };

    /**
     * The outbox of `atLeastOnce`. `messages` and `bytes` are its present content. `evicted` counts
     * the copies that were discarded because of `maxOutboxBytes`, and `redelivered` the messages
     * that were written again.
     */
    outbox: { messages: number; bytes: number; evicted: number; redelivered: number };

    /**
     * The queues that this manager reads, by name. The reply queues of rpc clients are left out. A queue that has ended stays
     * here only if one of its counts is above 0.
     */
    queues: Record<string, QueueStats>;
}

/** Discovery counters. Managers on the same port share them, so they may not start at 0. */
export interface DiscoveryStats {
    /** Datagrams that arrived on the port. If this stays 0, no announcement reaches this host. */
    datagrams: number;

    /** How often receiving failed. */
    receiveErrors: number;

    /** Datagrams that the system dropped, because they came faster than they were read. */
    kernelDrops: number;

    /** Unicast datagrams that were relayed to other processes of this host. */
    relayed: number;

    /** Relayed copies that could not be sent. */
    relayErrors: number;

    /** Copies that came back to the process that had relayed them. */
    relayEchoes: number;

    /** Well-formed heartbeats (`up`), used or not. */
    ups: number;

    /** Well-formed announcements that a broker leaves (`down`), used or not. */
    downs: number;

    /** Datagrams that could not be parsed, by the part that was wrong. */
    rejected: {
        /** `host:port` is malformed, or nobody can connect to it. */
        address: number;
        /** The datagram has fewer than four fields. Perhaps another program sends to this port. */
        fields: number;
        /** The id is empty, too long, or has control characters. */
        id: number;
        /** The interval is no number. */
        interval: number;
        /** The type of the announcement is neither `up` nor `down`. */
        kind: number;
        /** The name is empty, too long, or has control characters. */
        name: number;
    };

    /** Who sent the last datagram that could not be parsed. */
    rejectedFrom: string | undefined;

    /**
     * Announcements without a valid signature, by the reason. With `signatures: 'warn'`, they were still used.
     */
    unauthenticated: {
        /** The clock of the sender is more than 10 minutes off. */
        clockSkew: number;
        /** The signature is wrong: the announcement was forged or tampered with. */
        badSignature: number;
        /** A replay of an old announcement. */
        replay: number;
        /** The key is not in the key file. */
        unknownKey: number;
        /** There is no signature. */
        unsigned: number;
    };

    /** Well-formed announcements that were not used, by the reason. */
    ignored: {
        /** There were `maxBrokers` brokers already. */
        fleetFull: number;
        /**
         * A `down` for a broker that is not in the list, or an `up` within a second after a `down`. A few are
         * normal, since each `down` is sent three times. If there are many, somebody may forge them.
         */
        late: number;
        /** The option `name` excludes this broker. */
        name: number;
        /** A broker with this id is used at another address. */
        otherAddress: number;
    };

    /** Brokers that joined. */
    added: number;

    /** Brokers that left, for any reason. */
    removed: number;

    /** Brokers that restarted at their address. */
    updated: number;

    /** Removed brokers whose heartbeats had stopped. */
    lapsed: number;

    /**
     * How often JavaScript was called because something changed, for all managers and announcers of the
     * process. Heartbeats of known brokers do not count: they never reach JavaScript.
     */
    wakeups: number;
}

/** What this process does with the messages of one queue. docs/leases.md explains leases and retries. */
export interface QueueStats {
    /** The messages whose handlers have returned or thrown. */
    handled: number;

    /** The calls that did not run because of the option `skipLateCalls`. */
    skipped: number;

    /** The sum of the times that the handlers of the `handled` messages took, in ms. */
    handlerMs: number;

    /**
     * The sum of the times for which the `handled` messages had waited for their start, in ms. Only a
     * call with a `callTimeout` has the date for that, and each other message counts as 0. If the
     * clocks of client and service differ, the sum is wrong by up to that difference for each call.
     */
    waitMs: number;

    /** The messages whose handlers run now, without those that have exceeded `handlerTimeout`. */
    running: number;

    /** For how many ms the oldest of these handlers has run. 0 if none runs. */
    oldestRunningMs: number;

    /**
     * The messages that this process has put back for a retry: because their handler timed out
     * here, because their reply could not be sent, or because another consumer crashed.
     */
    retries: number;

    /** The handlers that have exceeded `handlerTimeout`. */
    timeouts: number;

    /**
     * The leases that have vanished while this process needed them: because their broker was lost,
     * or because another consumer considered this process dead.
     */
    lostLeases: number;

    /** The messages that this process has moved to the dead letters. */
    deadLetters: number;

    /**
     * The packets that did not run, because this process already had a packet with the same UUID and the same
     * content. Counted only with `atLeastOnce`.
     */
    duplicates: number;
}

/**
 * The state of one broker, and what this manager has sent to it. The counters start at 0 again if
 * no queue uses the broker for a while.
 */
export interface BrokerStats {
    /**
     * - `ready`: the broker is connected, and accepts writes.
     * - `leaving`: the broker works, but has left the fleet or the DNS. It gets writes only if no
     *   other broker works.
     * - `refusing`: the broker refuses writes, as a full Redis does. The broker is still read.
     * - `hung`: the broker has left a request unanswered for `routing.hungAfter` plus one round trip.
     * - `disconnected`: there is no connection to the broker, or the broker has refused the login,
     *   or is a replica.
     */
    state: 'ready' | 'leaving' | 'refusing' | 'hung' | 'disconnected';
    /**
     * The text of the last error of a connection, a write or a read. It stays after the broker has
     * recovered.
     */
    lastError?: string;
    /**
     * The state of the broker's circuit breaker.
     *
     * - `closed`: the broker gets its share of the messages.
     * - `open`: the broker gets messages only if all other brokers are worse.
     * - `half-open`: the next write is a trial, which closes the circuit or opens it again.
     */
    circuit: 'closed' | 'open' | 'half-open';
    /** How often the circuit breaker has opened. */
    circuitOpens: number;
    /** The commands that wait for a reply of the broker now. */
    pending: number;
    /** Messages that the broker has confirmed. */
    written: number;
    /** Messages that got an error reply, and were offered to another broker. */
    refused: number;
    /** Messages without a reply. Their senders got `ERR_OUTCOME_UNKNOWN`. */
    unknown: number;
    /** Messages that the broker may have lost, and that `atLeastOnce` has written again. */
    redelivered: number;
}

/** Where a broker listens. */
export type BrokerAddress = Pick<ClusterServer, 'host' | 'port'>;

/** Why the circuit of a broker opened. */
export interface CircuitCause {
    /** `refused`: an error reply to a write. `slow`: no reply within `routing.slowAfter`, while another broker was fast. */
    reason: 'refused' | 'slow';
    /** A text for the log, such as the error reply of Redis. */
    message: string;
}

/** What the error handler of `send()` gets, and what an rpc call rejects with. */
export interface SendError extends Error {
    /**
     * `ERR_NO_BROKER`: the message was not written, so it is safe to send it again.
     * `ERR_OUTCOME_UNKNOWN`: its broker was silent for 5 s, or the connection closed. It may still arrive.
     */
    code: 'ERR_NO_BROKER' | 'ERR_OUTCOME_UNKNOWN';
    cause: Error;
}

/**
 * Why a broker left the fleet:
 *
 * - `leaving`: it announced that it leaves.
 * - `lapsed`: its heartbeats stopped. Queues still read it while it answers.
 * - `replaced`: another broker now uses its address, and the option `name` excludes that broker.
 * - `unauthenticated`: it signs with a key that was removed from the key file.
 * - `unlisted`: the name of a `dns+` entry no longer has its address.
 */
export type RemovalReason = 'leaving' | 'lapsed' | 'replaced' | 'unauthenticated' | 'unlisted';

/** Events of {@link RustUDPClusterManager}, with their arguments. */
export interface RustUDPClusterManagerEvents {
    /** A broker joined. Queues already have it. */
    add: [server: ClusterServer];

    /** A broker left the fleet. */
    remove: [server: ClusterServer, reason: RemovalReason];

    /** A broker restarted at its address, and has a new id. */
    update: [server: ClusterServer, previousId: string];

    /**
     * The circuit breaker of a broker has opened, because the broker refuses writes or is slow. New
     * messages go to other brokers. The broker is still read.
     */
    circuitOpen: [server: BrokerAddress, cause: CircuitCause];

    /** The circuit breaker of a broker has closed. `cause` says why it had opened. */
    circuitClose: [server: BrokerAddress, cause: CircuitCause];

    /** The port was opened: for the first time, or again after a failure. */
    listening: [address: { address: string; port: number }];

    /** The manager stopped listening. */
    close: [];
}

/** A line of the log, as the channel `imqueue-udp-cluster:notice` of `diagnostics_channel` publishes it. */
export interface Notice {
    level: 'info' | 'warn' | 'error';
    /** The kind of line, such as `outboxFull`. Codes may still change before version 1.0. */
    code: string;
    /** The line as the logger gets it, but without the code in brackets at its end. */
    message: string;
}

/**
 * Service discovery for the Redis brokers of an @imqueue fleet, by UDP heartbeats, a list or DNS. A drop-in replacement for
 * `UDPClusterManager` of `@imqueue/core`, 2.x and 3.x. It also carries the messages of its queues, in place of core.
 *
 * @remarks
 * The manager listens as soon as it is created. It keeps the process alive until {@link destroy}, the
 * {@link remove} of the last cluster, or {@link unref}. A manager with only a list does not keep the
 * process alive, but its queues do, from their start until they are destroyed. Heartbeats are read in
 * a native thread, so they do not wake the event loop. All managers of a process share this thread.
 *
 * `servers` and the events show which brokers are announced. Queues use only the brokers that work: if
 * the connection to a broker closes, that broker gets no messages until it is connected again.
 *
 * If a function of a cluster fails, the manager logs the error and gives the broker to the cluster again within five
 * seconds. If an event listener throws, Node.js treats this as an uncaught exception.
 *
 * `instanceof ClusterManager` is false, since this package does not load `@imqueue/core`.
 *
 * @example
 * ```ts
 * import IMQ from '@imqueue/core';
 * import { RustUDPClusterManager } from 'imqueue-udp-cluster';
 *
 * const queue = IMQ.create('my-service', {
 *     clusterManagers: [new RustUDPClusterManager()],
 * });
 * ```
 */
export declare class RustUDPClusterManager extends CoreClusterManager {
    /**
     * Starts to listen.
     *
     * @param options - what differs from {@link DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS}
     * @throws `TypeError` or `RangeError` for a wrong option
     * @throws `Error` with `code` `ERR_NATIVE_BINDING` if the native binary is missing or does not fit; the
     * message says what to do
     * @throws `Error` if the key file cannot be read, or has an invalid line
     *
     * @remarks
     * If the port cannot be opened, that is no error: the log says why, and the manager retries. The event
     * `listening` comes when the port is open.
     */
    constructor(options?: RustUDPClusterManagerOptions);

    /** All brokers that announce themselves or are listed, in no particular order. None after {@link destroy}. */
    readonly servers: ClusterServerInfo[];

    /** Whether the UDP port for heartbeats is open. */
    readonly listening: boolean;

    /**
     * True if at least one queue is started, at least one broker accepts writes, and each started
     * queue with a `message` listener reads from a broker. The value follows a change within 3 s.
     * A new manager is not ready until its first round of discovery is over, usually after 1.2 s.
     *
     * @remarks
     * It is always false if a queue gets discovery only, since the manager cannot see the connections of core.
     */
    readonly isReady: boolean;

    /**
     * Waits until {@link isReady} is true.
     *
     * @param options.signal - such as `AbortSignal.timeout(10_000)`
     * @throws an `AbortError` whose message names the last cause, such as a wrong password. Its `cause` is the reason of the signal
     * @throws Error if the manager is destroyed, or a queue gets discovery only
     */
    ready(options?: { signal?: AbortSignal }): Promise<void>;

    /**
     * Keeps a cluster up to date from now on. `@imqueue/core` calls this.
     *
     * @param cluster - has the functions `add` and `remove`, and should have `find`
     * @returns the same object, with an `id` for {@link remove}
     * @throws `TypeError` if a function is missing
     *
     * @remarks
     * If the manager had stopped, it listens again.
     */
    init(cluster: ICluster): InitializedCluster;

    /**
     * Stops updating a cluster. The cluster keeps its brokers.
     *
     * @param cluster - what {@link init} returned, or its `id`
     * @param destroy - whether to {@link destroy} the manager after its last cluster; `true` by default
     */
    remove(cluster: string | InitializedCluster, destroy?: boolean): Promise<void>;

    /**
     * Calls a function for each cluster. If the function fails, the manager logs the error, and
     * goes on with the other clusters. The promise never rejects.
     */
    forEachCluster(fn: (cluster: InitializedCluster) => Promise<void> | void): Promise<void>;

    /**
     * Calls a function for each cluster, as in core 2.x. If the function fails, the promise
     * rejects with that error.
     */
    anyCluster(fn: (cluster: InitializedCluster) => Promise<void> | void): Promise<void>;

    /**
     * Waits until brokers have confirmed all messages that the queues of this manager have sent so
     * far. Later messages and the events of `publish()` are not awaited. With `atLeastOnce`, the wait
     * has no limit while no broker works. It never waits for full brokers, though: it rejects with
     * `ERR_OUTCOME_UNKNOWN` among its `errors`, and the messages are sent once there is room.
     *
     * @throws AggregateError if messages have failed since the last `flush()`. Its `errors` are {@link SendError}s, one for each
     * batch, and at most 100. A failure is reported once, whichever queue or handler has sent the message
     * @throws Error if a queue gets discovery only, since core then carries its messages
     */
    flush(): Promise<void>;

    /**
     * Stops listening. You can call it any number of times, and {@link init} starts the manager again.
     *
     * @returns a promise that resolves after the event `close`. No callback runs after that
     */
    destroy(): Promise<void>;

    /** The counters. After {@link destroy}, they no longer change. */
    stats(): ClusterStats;

    /** Calls {@link destroy} at the end of a block: `await using manager = new RustUDPClusterManager()`. */
    [Symbol.asyncDispose](): Promise<void>;

    /** Keeps the process alive while the manager listens. This is the default. */
    ref(): this;

    /** Lets the process exit while the manager listens. */
    unref(): this;
}

export interface RustUDPClusterManager extends EventEmitter<RustUDPClusterManagerEvents> {}

export { RustUDPClusterManager as UDPClusterManager };

/** For code written against core's type of the same name, in which these fields are required. */
export type UDPClusterManagerOptions = RustUDPClusterManagerOptions &
    Required<
        Pick<
            RustUDPClusterManagerOptions,
            'address' | 'aliveTimeoutCorrection' | 'port' | 'useAliveCheck'
        >
    >;

/** Options of {@link Announcer}. `undefined` means the default. */
export interface AnnouncerOptions {
    /** Host name or address of the Redis, as services connect to it. An IPv6 address has no brackets. */
    host: string;

    /** TCP port of the Redis: an integer from 1 to 65535. */
    port: number;

    /**
     * The name of the fleet. Services can use only the brokers of one name.
     *
     * @defaultValue 'imq-broker'
     */
    name?: string;

    /**
     * The id of the broker. Each broker needs its own.
     *
     * @defaultValue a random one
     */
    id?: string;

    /**
     * The heartbeat interval in seconds, from 0.01 to 86400.
     *
     * @defaultValue 1
     */
    interval?: number;

    /**
     * Whether services connect with TLS. Old services do not know this, so it is announced only if you set it.
     *
     * @defaultValue not announced
     */
    transport?: ClusterTransport;

    /**
     * Where to announce the Redis: one or more `host` or `host:port`, with IPv6 addresses in brackets. The
     * default port is 63000. Host names are resolved periodically.
     *
     * @defaultValue all networks of this host, by broadcast
     */
    destinations?: readonly string[];

    /**
     * A file with the keys of your fleet. The first key signs the announcements.
     *
     * @defaultValue the environment variable `IMQ_FLEET_KEY_FILE`. Without it, nothing is signed
     */
    keyFile?: string;

    /**
     * Gets the log lines: at most one a minute for each cause. Each warning and error ends with its
     * code in brackets, such as `[option]`.
     *
     * @defaultValue `console`
     */
    logger?: Logger;
}

/**
 * Sends the heartbeats of one Redis from Node.js, for tests and small set-ups.
 *
 * @remarks
 * After {@link start}, it keeps the process alive until {@link stop} or {@link unref}.
 *
 * @example Two brokers for a test, announced only on this host
 * ```ts
 * const announcers = [6379, 6380].map(port => new Announcer({
 *     host: '127.0.0.1',
 *     port,
 *     destinations: ['127.255.255.255'],
 * }));
 * await Promise.all(announcers.map(announcer => announcer.start()));
 * ```
 */
export declare class Announcer {
    /** @throws `TypeError` or `RangeError` for a wrong option */
    constructor(options: AnnouncerOptions);

    /** Host name or address of the Redis. */
    readonly host: string;

    /** TCP port of the Redis. */
    readonly port: number;

    /** The name of the fleet. */
    readonly name: string;

    /** The id of the broker. It stays the same when the announcer starts again. */
    readonly id: string;

    /**
     * Sends a heartbeat now, and then at each interval.
     *
     * @returns a promise that resolves after the first heartbeat. If sending fails, the announcer logs this, and
     * retries. The promise rejects with a `RangeError` if nobody can connect to the address, such as 0.0.0.0. It
     * rejects with an `Error` if the key file or the native binary cannot be used, as with a manager
     */
    start(): Promise<this>;

    /**
     * Announces that the broker leaves, and then stops.
     *
     * @returns a promise that resolves when this is sent
     *
     * @remarks
     * Services ignore a broker for one second after it left, also if you start the announcer again.
     */
    stop(): Promise<void>;

    /** Stops at once, without a `down`, as in a crash. Services notice that the heartbeats stop. */
    abort(): void;

    /** Calls {@link stop} at the end of a block, as with `await using announcer = new Announcer(…)`. */
    [Symbol.asyncDispose](): Promise<void>;

    /** Keeps the process alive while the Redis is announced. This is the default. */
    ref(): this;

    /** Lets the process exit while the Redis is announced. Services then notice that the heartbeats stop. */
    unref(): this;
}

/**
 * Returns the options for a queue, a service or a client, with a new manager that is set up from
 * environment variables.
 *
 * @remarks
 * `REDIS_CLUSTER` is a list such as `10.0.0.5:6379,dns+redis:6379`, and becomes the manager's
 * option `brokers`. `DISABLE_CLUSTER_MANAGER` chooses between that list and heartbeats:
 *
 * - On (1, true, yes or on): the manager uses only the list, and opens no UDP port.
 * - Off (0, false, no or off): the manager uses heartbeats, and ignores the list.
 * - Not set: the manager uses heartbeats, and also the list if there is one. But if the list has a
 *   `rediss://` entry, or comes with `credentials`, the manager listens only if you pass `port`.
 *   Otherwise anybody who sends a heartbeat would get the login.
 *
 * `IMQ_AT_LEAST_ONCE` (on or off) and `IMQ_CONCURRENCY` (an integer) set the `atLeastOnce` and
 * `concurrency` options. Options that you pass in code take precedence over these two.
 *
 * @param options - options for the manager
 * @param env - the environment variables; `process.env` by default
 * @returns `{ clusterManagers: [manager] }`
 * @throws `Error` with `code` `ERR_DISABLE_CLUSTER_MANAGER` if that variable is neither on nor off
 * @throws `Error` with `code` `ERR_IMQ_AT_LEAST_ONCE` or `ERR_IMQ_CONCURRENCY` if that variable is invalid
 * @throws `Error` with `code` `ERR_REDIS_CLUSTER` if the list is needed, and is empty or malformed
 *
 * @example
 * ```ts
 * const queue = IMQ.create('my-service', clusterOptions());
 * ```
 */
export declare function clusterOptions(
    options?: RustUDPClusterManagerOptions,
    env?: Record<string, string | undefined>,
): { clusterManagers: [RustUDPClusterManager] };
