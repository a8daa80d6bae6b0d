// The shape of the CLI's JSON output. `null` always means unknown.

export interface Snapshot {
    brokers: BrokerView[];
    /** How many brokers were lost without a drain since the command started, and not replaced. */
    missingBrokers: number;
    /** All queues except rpc clients' reply queues. */
    queues: QueueView[];
    /** Errors first, causes before their effects, and then the largest queues. */
    problems: Problem[];
    /** Whether something looks wrong but hasn't lasted long enough to count as a problem. */
    hasPending: boolean;
    /** Why brokers, queues or consumers may be missing. Empty if all are known. */
    unknown: string[];
}

/**
 * - `up`: sending heartbeats.
 * - `listed`: named in a static list or DNS, whether or not it responds.
 * - `silent`: no longer sending heartbeats, but still responding and in use.
 * - `unannounced`: responding, but it announced `down`, was removed from DNS or was never
 *   announced.
 * - `lost`: neither announced nor responding.
 */
export type State = 'up' | 'listed' | 'silent' | 'unannounced' | 'lost';

export interface BrokerView {
    address: string;
    name: string;
    state: State;
    /** Why the broker isn't accepting messages. */
    fault?: Fault;
    /** Whether services send to the broker and it responded without a fault. */
    isUsable: boolean;
    isWritable: boolean | null;
    pingMs: number | null;
    usedBytes: number | null;
    /** The memory limit, or 0 if there is none. */
    maxBytes: number | null;
    connections: number | null;
    /** Batches received since Redis started. */
    received: number | null;
    /** Batches per second. A batch is one LPUSH command with one or more messages. */
    rate: number | null;
    waiting: number | null;
    /** A lower bound that leaves out any queues that couldn't be counted. */
    atLeast: { waiting: number | null };
}

/**
 * Message counts. Messages staged by a drain count toward their queue. On a broker where every live
 * consumer is at its `concurrency` limit, due messages only count as `waiting`.
 */
export interface Counts {
    waiting: number;
    delayed: number;
    /** Delayed messages that are now due. */
    due: number;
    /** Due messages that services should have moved by now. */
    overdue: number;
    /** Dead letters. They're never delivered, so they aren't included in `waiting`. */
    dead: number;
}

/**
 * `leased` counts messages being handled under a lease, and `consumers` counts reading processes.
 */
export type Totals = Record<keyof Counts | 'leased' | 'consumers', number | null>;

export interface QueueView extends Totals {
    /** The queue's Redis key, without the `--prefix`. */
    name: string;
    /**
     * Lower bounds from the brokers that could be counted. The exact totals are `null` unless every
     * broker was counted, including a lost one that had some of the queue's messages.
     */
    atLeast: Totals;
    /** Exact totals that leave out lost brokers. */
    reachable: Totals;
    brokers: (Totals & { address: string })[];
}

/** An entry of `reach` in `doctor`'s output. */
export interface ProcessView {
    /** `pid:N:host:NAME` */
    process: string;
    /** Brokers' addresses. Those that are failing or leaving are in neither list. */
    misses: string[];
    /** Where it has open connections, and nothing suggests that they're dead. */
    reaches: string[];
}

/** One line of `dead-letters` output. */
export interface DeadLetter {
    queue: string;
    broker: string;
    /** The size of the packet in Redis. */
    bytes: number;
    id?: unknown;
    from?: unknown;
    message?: any;
    /** Why the packet couldn't be decoded. The raw packet is then in `base64`. */
    error?: string;
    base64?: string;
    /** Why it became a dead letter, if that was stored. */
    reason?: Reason;
}

/** Each text in a reason is one line, without control characters. */
export interface Reason {
    /** One of those in docs/protocol.md, unless a later version wrote it. */
    cause: string;
    error?: { name?: string; code?: string; message?: string; stack?: string };
    attempts?: number;
    /** In Unix milliseconds. */
    time?: number;
    /** The process that ran the last attempt, as `pid:N:host:NAME`. */
    process?: string;
}

export interface Fault {
    /** Identifies the fault, and stays the same when the wording of `message` changes. */
    code: string;
    message: string;
}

export interface Problem extends Fault {
    /** An `error` means that calls can fail or stall. */
    level: 'error' | 'warning';
    /** The broker, queue or process that `message` is about. */
    subject?: string;
    /** For `deadLetters` on the dashboard, once a sample has been read. */
    reasons?: Reasons;
}

/** Why a queue's messages became dead letters. */
export interface Reasons {
    /** The most common errors in the sample, starting with the most common. */
    errors: { error: string; count: number }[];
    /** How many dead letters are in the sample. Those without a reason never are. */
    sampled: number;
    /** How many dead letters were counted. */
    total: number;
}

/** A problem as `doctor` and the dashboard report it. */
export interface Finding extends Problem {
    /** What to do. */
    fix: string;
    /** The shell commands that `fix` refers to, if any. */
    commands?: string[];
}

/** A restart, or a change in a broker's state or fault. `at` is an ISO 8601 timestamp. */
export interface Change extends Pick<BrokerView, 'address' | 'name' | 'state' | 'fault'> {
    at: string;
    text: string;
}

/** Named series, sampled at `times` (Unix time in seconds). */
export interface Chart {
    times: number[];
    series: {
        name: string;
        values: (number | null)[];
        /** The indexes of the values that are only lower bounds, if there are any. */
        partial?: number[];
    }[];
}

/** `/fleet.json` */
export interface Dashboard extends Snapshot {
    problems: Finding[];
    changes: Change[];
    charts: Record<'rate' | 'waiting', Chart>;
}
