// @ts-check
'use strict';

const { CONFIG } = require('./config.js');

/** @import { Message, Target } from './types.js' */

/** How good a broker is for the next message, best first. */
const RANK = { healthy: 0, lagging: 1, circuitOpen: 2, leaving: 3, hung: 4, disconnected: 5 };

/**
 * Picks a broker: round-robin, without those that lag or refuse writes, as in Kafka's adaptive
 * partitioner (KIP-794).
 *
 * Lag is relative. If a request sent at 100 ms has its reply, a broker that still owes one from
 * 70 ms lags by 30 ms. So a slow network counts against no broker.
 */
class Balancer {
    #targets;
    #turn;
    /** The newest request that has a reply, from any broker. */
    #newest = { roundTrip: 0, sentAt: -Infinity };
    /** A healthy broker has replied to all that was sent before this time. */
    #dueBefore = -Infinity;

    constructor(/** @type {readonly Target[]} */ targets, /** @type {number} */ firstTurn) {
        this.#targets = targets;
        this.#turn = firstTurn;
    }

    /** @type {(sentAt: number, now: number) => void} */
    onReply(sentAt, now) {
        if (sentAt > this.#newest.sentAt) {
            this.#newest.roundTrip = now - sentAt;
            this.#newest.sentAt = sentAt;
            this.advance(now);
        }
    }

    /** What was sent more than a round trip ago is due. So lags also grow while nobody replies. */
    advance(/** @type {number} */ now) {
        this.#dueBefore = Math.max(this.#dueBefore, now - this.#newest.roundTrip);
    }

    /** @type {(message: Message, now: number) => Target | undefined} */
    pick(message, now) {
        const first = this.#nextHealthy(message, now);

        if (!first) {
            return this.#leastBad(message, now);
        }
        const isLong = first.health.lengthOf(message.key, now) > CONFIG.longQueue;

        return isLong ? this.#shortest(first, message, now) : first;
    }

    /** @type {(target: Target, now: number) => boolean} */
    isHealthy(target, now) {
        return this.#rank(target, now) === RANK.healthy;
    }

    /** @type {(target: Target, now: number) => boolean} */
    hasAlternative(target, now) {
        return this.#targets.some(one => one !== target && this.isHealthy(one, now));
    }

    /**
     * Stricter than a lag, which all brokers can have at once: another one has answered a later request.
     * @type {(target: Target, time: number) => boolean}
     */
    isSlow({ health: { waitingSince } }, time) {
        const { roundTrip, sentAt } = this.#newest;

        return sentAt > waitingSince && time - waitingSince > roundTrip + CONFIG.slowAfter;
    }

    /** @type {(message: Message, now: number) => Target | undefined} */
    #nextHealthy({ refusedBy }, now) {
        for (let step = 0; step < this.#targets.length; step += 1) {
            const target = this.#targets[this.#turn++ % this.#targets.length];

            if (this.isHealthy(target, now) && !refusedBy?.includes(target)) {
                return target;
            }
        }
        return undefined;
    }

    /**
     * Compares with the next few, which keep their turn.
     * @type {(first: Target, message: Message, now: number) => Target}
     */
    #shortest(first, message, now) {
        const depth = (/** @type {Target} */ { health }) =>
            health.lengthOf(message.key, now) + health.pending;
        const turn = this.#turn;
        let best = first;

        for (let choice = 1; choice < CONFIG.choices; choice += 1) {
            const other = this.#nextHealthy(message, now) ?? first;

            best = depth(other) < depth(best) ? other : best;
        }
        this.#turn = turn;
        return best;
    }

    /**
     * By rank, then by lag, then in turn.
     * @type {(message: Message, now: number) => Target | undefined}
     */
    #leastBad({ losses, refusedBy }, now) {
        const start = this.#turn++ % this.#targets.length;
        const rank = (/** @type {Target} */ one) => this.#rank(one, now);
        // Small lags count as equal.
        const lag = (/** @type {Target} */ one) => Math.max(this.#lag(one), CONFIG.skipAfter);
        const [best] = [...this.#targets.slice(start), ...this.#targets.slice(0, start)]
            .filter(one => !refusedBy?.includes(one))
            .sort((a, b) => rank(a) - rank(b) || lag(a) - lag(b));

        // A redelivery can wait for a broker that replies.
        return best && losses && rank(best) >= RANK.hung ? undefined : best;
    }

    #lag(/** @type {Target} */ { health }) {
        return this.#dueBefore - health.waitingSince;
    }

    /** @type {(target: Target, now: number) => number} */
    #rank(target, now) {
        const circuit = target.health.circuit.state(now);
        const lag = this.#lag(target);

        if (!target.isConnected) {
            return RANK.disconnected;
        }
        if (lag > CONFIG.slowAfter) {
            return RANK.hung;
        }
        if (target.isLeaving) {
            return RANK.leaving;
        }
        // A half-open circuit allows one write at a time.
        if (circuit === 'open' || (circuit === 'half-open' && target.health.hasPendingWrite)) {
            return RANK.circuitOpen;
        }
        return lag > CONFIG.skipAfter ? RANK.lagging : RANK.healthy;
    }
}

exports.Balancer = Balancer;
