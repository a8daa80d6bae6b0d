// @ts-check
'use strict';

const { CONFIG } = require('./config.js');

/** @import { Message, Request, Target, Transport } from './types.js' */

/** How good a broker is for the next message, best first. */
const RANK = { healthy: 0, lagging: 1, circuitOpen: 2, leaving: 3, hung: 4, disconnected: 5 };

/**
 * Decides which broker of a cluster gets a message. It is written once, or its sender gets one error.
 *
 * The order is round-robin, without the brokers that lag or refuse writes, as in Kafka's adaptive
 * partitioner (KIP-794). Brokers are compared with each other, so a slow network or a blocked event
 * loop counts against none of them. That is why a wait is never measured up to `now`:
 *
 *     health.waitingSince ──── lag ────▶ #horizon    others have replied up to here. Ranks use it
 *     health.waitingSince ── waited ──▶ readUntil    sockets were read up to here. Timeouts use it
 */
class Router {
    /** Requests from before this time are overdue: it is now, minus the latest round trip. */
    #horizon = -Infinity;
    /** Of the newest request that has a reply. */
    #latest = { latency: 0, sentAt: -Infinity };
    #turn;
    /** The time of the previous tick. All replies that had arrived by then were read since. */
    readUntil = -Infinity;
    /** How many of its requests wait for a reply. */
    pending = 0;

    /**
     * @param {readonly Target[]} targets - the owner keeps this array up to date
     * @param {Transport} transport
     * @param {number} [firstTurn] - so that short-lived senders do not all start with the same broker
     */
    constructor(targets, transport, firstTurn = 0) {
        this.#turn = firstTurn;
        this.targets = targets;
        this.transport = transport;
    }

    /** Whether `tick` has nothing to do. */
    get isIdle() {
        return this.pending === 0;
    }

    /**
     * @param {Message} message
     * @param {number} now
     */
    send(message, now) {
        if (this.pending === 0) {
            // There was no tick, but other clusters may wait for a broker.
            this.#advanceHorizon(now);
        }
        this.#write(message, now);
    }

    /**
     * Starts a request. Without a message, its reply only shows the health of the broker.
     *
     * @param {Target} target
     * @param {number} now
     * @param {Message} [message]
     * @returns {Request}
     */
    begin(target, now, message) {
        const request = {
            isPending: true,
            message,
            next: undefined,
            router: this,
            sentAt: now,
            target,
        };

        target.health.begin(request);
        this.pending += 1;
        return request;
    }

    /**
     * @param {Request} request
     * @param {number} now
     * @param {number} [length] - of the list after an LPUSH
     */
    onReply(request, now, length) {
        const {
            message,
            sentAt,
            target: { health },
        } = request;

        this.#replied(request, now);
        // A full broker still replies to other commands.
        if (message || health.circuit.cause?.reason !== 'refused') {
            health.circuit.onSuccess(sentAt, now);
        }
        if (message) {
            health.counters.written += 1;
            if (length !== undefined) {
                health.setLength(message.key, length, now);
            }
        }
    }

    /**
     * An error reply: the write surely did not happen, so another broker gets it.
     *
     * @param {Request} request
     * @param {number} now
     * @param {Error} error
     */
    onRefused(request, now, error) {
        const { message, target } = request;

        this.#replied(request, now);
        if (message) {
            target.health.counters.refused += 1;
            target.health.circuit.onFailure({ message: error.message, reason: 'refused' }, now);
            (message.refusedBy ??= []).push(target);
            this.#write(message, now, error);
        }
    }

    /**
     * The connection closed before the reply.
     *
     * @param {Request} request
     * @param {Error} error
     */
    onClosed(request, error) {
        this.#end(request);
        this.onUnknownOutcome(request, error);
    }

    /**
     * The outcome of the pending writes to a broker is unknown from now on.
     *
     * @param {Target} target
     * @param {number} sentBefore
     */
    stopWaitingFor(target, sentBefore) {
        this.#pendingWrites(target, sentBefore).forEach(one =>
            this.onUnknownOutcome(one, new Error('no reply')),
        );
    }

    /** Applies the timeouts. The event loop has to read its sockets between two calls. */
    tick(/** @type {number} */ now) {
        this.#advanceHorizon(now);
        for (const target of this.targets) {
            const { health } = target;
            const waited = this.readUntil - health.waitingSince;

            if (
                waited > CONFIG.slowAfter &&
                this.targets.some(one => one.health.fastSentAt > health.waitingSince)
            ) {
                health.circuit.onFailure(
                    { message: `no reply in ${CONFIG.slowAfter} ms`, reason: 'slow' },
                    now,
                );
            }
            if (waited > CONFIG.writeTimeout) {
                this.#pendingWrites(target, this.readUntil - CONFIG.writeTimeout).forEach(one =>
                    this.onTimeout(one),
                );
                this.transport.onWriteTimeout(target, this.hasAlternative(target, now));
            }
            health.forgetOldLengths(now);
        }
        this.readUntil = now;
    }

    /**
     * @param {Target} target
     * @param {number} now
     */
    isHealthy(target, now) {
        return this.#rank(target, now) === RANK.healthy;
    }

    /**
     * Whether another broker works, as far as we know.
     *
     * @protected
     * @param {Target} target
     * @param {number} now
     */
    hasAlternative(target, now) {
        return this.targets.some(one => one !== target && this.isHealthy(one, now));
    }

    /**
     * @param {Target} target
     * @param {number} sentBefore
     */
    #pendingWrites({ health }, sentBefore) {
        return [...health.sentBefore(sentBefore)].filter(one => one.router === this && one.message);
    }

    /** @protected */
    onTimeout(/** @type {Request} */ request) {
        this.onUnknownOutcome(request, new Error(`no reply in ${CONFIG.writeTimeout} ms`));
    }

    /**
     * Most such messages did arrive, so a second write would be a duplicate.
     *
     * @protected
     * @param {Request} request
     * @param {Error} cause
     */
    onUnknownOutcome(request, cause) {
        const { message, target } = request;

        if (message) {
            request.message = undefined;
            target.health.counters.unknown += 1;
            this.transport.fail(message, 'ERR_OUTCOME_UNKNOWN', cause, target);
        }
    }

    /**
     * @protected
     * @param {Message} message
     * @param {Error} cause
     */
    onNoBroker(message, cause) {
        this.transport.fail(message, 'ERR_NO_BROKER', cause);
    }

    /**
     * @param {Message} message
     * @param {number} now
     * @param {Error} [refusal] - of the previous broker
     */
    #write(message, now, refusal) {
        const target = this.#nextHealthy(message, now) ?? this.#leastBad(message, now);

        if (target) {
            this.transport.write(this.begin(target, now, message), message);
        } else {
            this.onNoBroker(message, refusal ?? new Error('there is no broker'));
        }
    }

    /**
     * The next one in turn. If the queue is long there, the shortest of a few.
     *
     * @param {Message} message
     * @param {number} now
     */
    #nextHealthy({ key, refusedBy }, now) {
        const { targets } = this;
        const start = this.#turn;
        let best;
        let bestDepth = Infinity;

        for (let step = 0, seen = 0; step < targets.length && seen < CONFIG.choices; step += 1) {
            const index = (start + step) % targets.length;
            const target = targets[index];

            if (!this.isHealthy(target, now) || refusedBy?.includes(target)) {
                continue;
            }
            const length = target.health.lengthOf(key, now);
            const depth = length + target.health.pending;

            if (++seen === 1) {
                this.#turn = index + 1;
                if (length <= CONFIG.longQueue) {
                    return target;
                }
            }
            if (depth < bestDepth) {
                best = target;
                bestDepth = depth;
            }
        }
        return best;
    }

    /**
     * Of those with the best rank, the one that lags least, or else the next in turn.
     *
     * @param {Message} message
     * @param {number} now
     */
    #leastBad({ isRedelivery, refusedBy }, now) {
        const { targets } = this;
        const start = this.#turn++;
        // A redelivery can wait for a better broker.
        const worstRank = isRedelivery ? RANK.leaving : RANK.disconnected;

        return targets
            .map((_, step) => targets[(start + step) % targets.length])
            .map(target => ({
                // Below `skipAfter`, all lags count as equal.
                lag: Math.max(this.#lagOf(target), CONFIG.skipAfter),
                rank: this.#rank(target, now),
                target,
            }))
            .filter(({ rank, target }) => rank <= worstRank && !refusedBy?.includes(target))
            .toSorted((a, b) => a.rank - b.rank || a.lag - b.lag)
            .at(0)?.target;
    }

    #lagOf(/** @type {Target} */ { health }) {
        return this.#horizon - health.waitingSince;
    }

    /**
     * @param {Target} target
     * @param {number} now
     */
    #rank(target, now) {
        const { health, isConnected, isLeaving } = target;
        const lag = this.#lagOf(target);
        const circuit = health.circuit.state(now);

        if (!isConnected) {
            return RANK.disconnected;
        }
        if (lag > CONFIG.slowAfter) {
            return RANK.hung;
        }
        if (isLeaving) {
            return RANK.leaving;
        }
        // A half-open circuit allows one write at a time.
        if (circuit === 'open' || (circuit === 'half-open' && health.hasPendingWrite)) {
            return RANK.circuitOpen;
        }
        return lag > CONFIG.skipAfter ? RANK.lagging : RANK.healthy;
    }

    /**
     * @param {Request} request
     * @param {number} now
     */
    #replied(request, now) {
        const { sentAt, target } = request;

        this.#end(request);
        target.health.lastReplyAt = now;
        if (now - sentAt <= CONFIG.fastWithin) {
            target.health.fastSentAt = sentAt;
        }
        if (sentAt > this.#latest.sentAt) {
            this.#latest.latency = now - sentAt;
            this.#latest.sentAt = sentAt;
            this.#horizon = Math.max(this.#horizon, sentAt);
        }
    }

    #advanceHorizon(/** @type {number} */ now) {
        this.#horizon = Math.max(this.#horizon, now - this.#latest.latency);
    }

    #end(/** @type {Request} */ request) {
        request.target.health.end(request);
        this.pending -= 1;
    }
}

exports.Router = Router;
