import type { Health } from './health.js';

/** A packet of `@imqueue/core`. It is the same on any broker, and so is the id of its call. */
export interface Message {
    /** Of its queue, a Redis list. */
    key: string;
    packet: string;
    /** It waits in a sorted set until `score`, in ms since 1970. `dueAt` is the same on our clock. */
    delay?: { dueAt: number; score: number; timerKey: string };
    callback(error: Error | null): void;
    refusedBy?: Target[];
    /** Only with `redeliver`: whether it is in the outbox, and how often in a row it was lost. */
    isKept?: boolean;
    losses?: number;
}

/** A broker, as one cluster (a `ClusteredRedisQueue`) sees it. */
export interface Target {
    readonly endpoint: string;
    readonly health: Health;
    readonly isConnected: boolean;
    readonly isLeaving: boolean;
    /** Changes when Redis restarts. Only with `redeliver`. */
    readonly runId: unknown;
}

/** A command that was sent to a broker. */
export interface Request {
    /** Missing if it writes none, or if we have given up on its reply. */
    message: Message | undefined;
    router: object;
    sentAt: number;
    target: Target;
    /** For the linked list in `Health`. */
    isPending: boolean;
    next: Request | undefined;
}

/** Does the I/O. Ends the requests to a broker in their order, by the router's `onReply`, `onRefused` or `onClosed`. */
export interface Transport {
    write(request: Request, message: Message): void;
    /** `onResult` also runs if the connection closes. */
    poll(request: Request, poll: Poll, onResult: (result: PollResult, now: number) => void): void;
    /** In each tick while a broker is past `writeTimeout`. Its connections may be dead. */
    onWriteTimeout(target: Target, hasAlternative: boolean): void;
}

/** A router makes one of these calls for each `send`. A redelivery is another `send`. */
export interface Listener {
    /** `length` is the reply to LPUSH. */
    onWritten(message: Message, request: Request, now: number, length?: number): void;
    onFailed(message: Message, code: ErrorCode, cause: Error, target?: Target): void;
}

export type ErrorCode = 'ERR_NO_BROKER' | 'ERR_OUTCOME_UNKNOWN';

/** Only with `redeliver`: a question about one queue. */
export interface Poll {
    key: string;
    /** Where in the list are these? */
    packets: string[];
    /** When is the next delayed message due? */
    asksNextDue: boolean;
}

/** A part is missing if it was not asked, or if Redis refused it. */
export interface PollResult {
    /** For each packet, at one instant: after how many pops it is taken. 0 if it is not in the list. */
    positions?: number[];
    /** The lowest score. `Infinity` if there is no delayed message. */
    nextDue?: number;
    /** Asked last. */
    length?: number;
}
