// What routing works with. It does no I/O, and gets the time as an argument, in ms.
// "Core" is @imqueue/core. A cluster is one of its queues, with all the brokers that it uses.
//
// Read config.js, circuit-breaker.js, health.js and router.js, in this order.
// The other three files run only with the option `redeliver`: start at redelivering-router.js.

import type { Health } from './health.js';

/** A packet of core. It is the same on any broker, and so is the id of its call. */
export interface Message {
    /** The key of its list. */
    key: string;
    packet: string;
    delay?: {
        /** Its score in the sorted set: when it is due, in ms since 1970. */
        score: number;
        /** The same time, on the clock of routing. */
        dueAt: number;
        /** The key whose expiry wakes the watcher. */
        timerKey: string;
    };
    /** Core's callback, which passes an error to the sender. */
    callback(error: Error | null): void;
    /** The brokers that have refused it. */
    refusedBy?: Target[];
    /** Whether it is written again. */
    isRedelivery?: boolean;
    unknownOutcomes?: number;
}

/** A broker of one cluster. */
export interface Target {
    readonly endpoint: string;
    readonly health: Health;
    readonly isConnected: boolean;
    readonly isLeaving: boolean;
    /** Differs after a restart of Redis. With `redeliver`, it is known before the reply to a write or a poll. */
    readonly runId: unknown;
}

/** A command that was sent to a broker. */
export interface Request {
    /** What it writes, until we give up on its reply. */
    message: Message | undefined;
    router: object;
    target: Target;
    sentAt: number;
    isPending: boolean;
    next: Request | undefined;
}

/** A question about one queue. */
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

/** Does the I/O for a router, and later calls its `onReply`, `onRefused` or `onClosed` for each request. */
export interface Transport {
    write(request: Request, message: Message): void;
    /** `onResult` runs in the order of the broker's replies, and also if the connection closes. */
    poll(request: Request, poll: Poll, onResult: (result: PollResult, now: number) => void): void;
    fail(
        message: Message,
        code: 'ERR_NO_BROKER' | 'ERR_OUTCOME_UNKNOWN',
        cause: Error,
        target?: Target,
    ): void;
    /** A broker is past its timeout. Its connections may be dead. */
    onWriteTimeout(target: Target, hasAlternative: boolean): void;
}
