// @ts-check
'use strict';

const { Balancer } = require('./balancer.js');
const { CONFIG } = require('./config.js');

/** @import { Listener, Message, Request, Target, Transport } from './types.js' */

/** Sends the messages of one cluster. Each is written once, or its sender gets one error. */
class Router {
    #listener;
    #targets;
    #transport;
    /** How many of its requests wait for a reply. */
    pending = 0;
    /** Timeouts count up to here, not up to now: after a blocked event loop, replies wait unread. */
    previousTick = -Infinity;

    /**
     * @param {readonly Target[]} targets - the owner keeps this array up to date
     * @param {Transport} transport
     * @param {Listener} listener
     * @param {number} [firstTurn] - so that short-lived senders do not all start with the same broker
     */
    constructor(targets, transport, listener, firstTurn = 0) {
        this.#listener = listener;
        this.#targets = targets;
        this.#transport = transport;
        this.balancer = new Balancer(targets, firstTurn);
    }

    /** Whether it needs no `tick`. */
    get isIdle() {
        return this.pending === 0;
    }

    /** @type {(message: Message, now: number) => void} */
    send(message, now) {
        if (this.isIdle) {
            // There were no ticks, but another cluster may be waiting for a broker.
            this.balancer.advance(now);
        }
        this.#write(message, now);
    }

    /**
     * Starts a request: a write, or else a poll or an event.
     * @type {(target: Target, now: number, message?: Message) => Request}
     */
    begin(target, sentAt, message) {
        const request = { isPending: true, message, next: undefined, router: this, sentAt, target };

        target.health.begin(request);
        this.pending += 1;
        return request;
    }

    /** @type {(request: Request, now: number, length?: number) => void} */
    onReply(request, now, length) {
        const { message, sentAt } = request;
        const { health } = request.target;

        this.#end(request, now);
        // A full broker still replies to other commands, so only a write shows that it has room.
        if (message || health.circuit.cause?.reason !== 'refused') {
            health.circuit.onSuccess(sentAt, now);
        }
        if (message) {
            health.counters.written += 1;
            if (length !== undefined) {
                health.setLength(message.key, length, now);
            }
            this.#listener.onWritten(message, request, now, length);
        }
    }

    /**
     * The write surely did not happen, so another broker gets it.
     * @type {(request: Request, now: number, error: Error) => void}
     */
    onRefused(request, now, error) {
        const { message, target } = request;

        this.#end(request, now);
        if (message) {
            target.health.counters.refused += 1;
            target.health.circuit.onFailure({ message: error.message, reason: 'refused' }, now);
            (message.refusedBy ??= []).push(target);
            this.#write(message, now, error);
        }
    }

    /** @type {(request: Request, error: Error) => void} */
    onClosed(request, error) {
        this.#end(request);
        this.#failAsUnknown(request, error);
    }

    /**
     * Stops waiting for the replies to our writes to a broker.
     * @type {(target: Target, sentBefore: number) => void}
     */
    failPending({ health }, sentBefore) {
        health
            .sentBefore(sentBefore)
            .forEach(one => this.#failAsUnknown(one, new Error('no reply')));
    }

    /** Applies the timeouts. The event loop has to read its sockets between two calls. */
    tick(/** @type {number} */ now) {
        const { slowAfter, writeTimeout } = CONFIG;
        const deadline = this.previousTick - writeTimeout;

        this.balancer.advance(now);
        for (const target of this.#targets) {
            const { health } = target;

            if (this.balancer.isSlow(target, this.previousTick)) {
                health.circuit.onFailure(
                    { message: `no reply in ${slowAfter} ms`, reason: 'slow' },
                    now,
                );
            }
            if (health.waitingSince < deadline) {
                // A message in the outbox has no timeout: it waits for this broker, or for another.
                for (const request of health.sentBefore(deadline)) {
                    if (request.message && !request.message.isKept) {
                        this.#failAsUnknown(request, new Error(`no reply in ${writeTimeout} ms`));
                    }
                }
                this.#transport.onWriteTimeout(target, this.balancer.hasAlternative(target, now));
            }
            health.forgetOldLengths(now);
        }
        this.previousTick = now;
    }

    /** @type {(message: Message, now: number, refusal?: Error) => void} */
    #write(message, now, refusal) {
        const target = this.balancer.pick(message, now);

        if (target) {
            this.#transport.write(this.begin(target, now, message), message);
        } else {
            this.#listener.onFailed(
                message,
                'ERR_NO_BROKER',
                refusal ?? new Error('there is no broker'),
            );
        }
    }

    /**
     * Most such messages did arrive, so a second write would be a duplicate.
     * @type {(request: Request, cause: Error) => void}
     */
    #failAsUnknown(request, cause) {
        const { message, router, target } = request;

        // Other clusters have their own router, and share the broker's pending requests.
        if (message && router === this) {
            request.message = undefined;
            target.health.counters.unknown += 1;
            this.#listener.onFailed(message, 'ERR_OUTCOME_UNKNOWN', cause, target);
        }
    }

    /** @type {(request: Request, repliedAt?: number) => void} */
    #end(request, repliedAt) {
        const { health } = request.target;

        health.end(request);
        this.pending -= 1;
        if (repliedAt !== undefined) {
            health.lastReplyAt = repliedAt;
            this.balancer.onReply(request.sentAt, repliedAt);
        }
    }
}

exports.Router = Router;
