// The model that all commands show, and the shape of their JSON. `null` always means unknown.

export interface Snapshot {
    brokers: BrokerView[];
    /** All queues, except for the reply queues of rpc clients. */
    queues: QueueView[];
    /** Errors first, and causes before their effects. */
    problems: Problem[];
    /** Whether something looks wrong, but not yet for long enough to be a problem. */
    hasPending: boolean;
    /** Why brokers, queues or consumers may be missing. Empty if all are known. */
    unknown: string[];
}

/**
 * - `up`: the broker sends heartbeats
 * - `listed`: a fixed list or DNS names the broker, which may or may not answer
 * - `silent`: the heartbeats have stopped, but the broker answers, and services still use the
 *   broker
 * - `unannounced`: the broker answers, but gets no new messages. A sidecar announces `down` for any
 *   cause
 * - `lost`: the broker is not announced, and does not answer
 */
export type State = 'up' | 'listed' | 'silent' | 'unannounced' | 'lost';

export interface BrokerView {
    address: string;
    name: string;
    state: State;
    /** Why the broker takes no messages. */
    fault?: Fault;
    /** Whether services send to the broker, and the broker has answered without a fault. */
    isUsable: boolean;
    isWritable: boolean | null;
    pingMs: number | null;
    usedBytes: number | null;
    /** 0 without a limit. */
    maxBytes: number | null;
    connections: number | null;
    /** The batches (LPUSH commands) since Redis started. */
    received: number | null;
    /** Batches a second. A batch is one LPUSH command, with one message or many. */
    rate: number | null;
    waiting: number | null;
    /** The messages that could be counted, even if some queues could not. */
    atLeast: { waiting: number | null };
}

/** Numbers of messages. Messages that a drain has staged count for their queue. */
export interface Counts {
    waiting: number;
    delayed: number;
    /** The delayed messages whose time has come. */
    due: number;
    /** The due messages that services should have moved by now. */
    overdue: number;
    /** Dead letters, which no consumer gets. So `waiting` does not include dead letters. */
    dead: number;
}

/** `leased` messages are being handled under a lease. `consumers` are processes that read. */
export type Totals = Record<keyof Counts | 'leased' | 'consumers', number | null>;

export interface QueueView extends Totals {
    /** The key of the queue in Redis, without the prefix that `--prefix` names. */
    name: string;
    /**
     * The sums of the brokers that could be counted. A total is `null` unless all brokers could be
     * counted.
     */
    atLeast: Totals;
    brokers: (Totals & { address: string })[];
}

/** A line of `dead-letters`. */
export interface DeadLetter {
    queue: string;
    broker: string;
    /** The size of the packet in Redis. */
    bytes: number;
    id?: unknown;
    from?: unknown;
    message?: any;
    /** Why the packet cannot be decoded. The packet is then given in `base64`. */
    error?: string;
    base64?: string;
}

export interface Fault {
    /** Identifies the fault, and stays the same when the wording of `message` changes. */
    code: string;
    message: string;
}

export interface Problem extends Fault {
    /** With an error, calls can fail or stall. */
    level: 'error' | 'warning';
    /** The broker or queue that `message` is about. */
    subject?: string;
}

/** A broker has a new state or fault, or has restarted. `at` is in ISO 8601. */
export interface Change extends Pick<BrokerView, 'address' | 'name' | 'state' | 'fault'> {
    at: string;
    text: string;
}

/** Values by name, at `times` in seconds since 1970. */
export interface Chart {
    times: number[];
    series: { name: string; values: (number | null)[] }[];
}

/** `/fleet.json` */
export interface Dashboard extends Snapshot {
    changes: Change[];
    charts: Record<'rate' | 'waiting', Chart>;
}
