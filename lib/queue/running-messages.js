'use strict';

const { isReplyQueue } = require('./packet.js');
const { ShortLivedMap } = require('../util/short-lived-map.js');

/** @import { Transport } from '../transport/index.js' */

/**
 * We remember timed-out messages because their handlers may still reply. This limit bounds the
 * memory used by handlers that never finish.
 */
const MAX_TIMED_OUT = 10_000;

/**
 * @typedef {object} RunningMessage
 * @property {number} id - the transport's ID for the message and its lease
 * @property {Transport} transport - the transport that read it
 * @property {number} timesOutAt - when its handlers exceed `handlerTimeout`
 * @property {string} endpoint - the broker that it came from
 * @property {string} key - its queue's Redis key
 * @property {string} from - the sending queue's name
 * @property {string} method - a call's method as it arrived, since a handler can change the
 *     request. Empty for a job
 * @property {unknown} packetId - the ID in the packet, which an rpc reply echoes in its `to` field.
 *     `undefined` if the transport doesn't need to track the reply
 * @property {unknown} body - what the handlers received. Only set with `atLeastOnce`
 * @property {(error: unknown) => void} fail - reports a handler's error, and sets `hasFailed`
 * @property {boolean} hasFailed - whether a handler threw or rejected
 * @property {boolean} hasReturnedDelay - whether `withRetries()` has asked for it to be rescheduled
 * @property {boolean} isAnswered - whether a handler has sent a reply or rescheduled the message
 * @property {boolean} isCall - whether its sender is waiting for a reply
 * @property {boolean} isExpired - whether it failed after the `ttl` that `@imqueue/job` gave it
 * @property {boolean} isReleased - whether the handlers have finished or timed out
 * @property {boolean} isRescheduled - whether a handler has sent it to its queue again
 * @property {(() => unknown) | undefined} releaseTransport - releases the hold that keeps the
 *     transport open for the lease, if there is one
 */

/**
 * The running jobs, by the object that their handlers received. All queues share this, since a
 * handler may reschedule its job through a different queue object, such as a publisher.
 *
 * @type {ShortLivedMap<unknown, RunningMessage>}
 */
const jobsByBody = new ShortLivedMap(new WeakMap());

/**
 * Tracks a queue's unfinished messages, so that it can match replies to requests and wait for
 * handlers on shutdown.
 *
 * This doesn't affect leases, which belong to the transport (crates/transport/src/leases/).
 */
class RunningMessages {
    /**
     * If a packet runs twice in this process, the newer run wins.
     *
     * @type {ShortLivedMap<unknown, RunningMessage>}
     */
    #byPacketId = new ShortLivedMap();
    /**
     * Messages whose handlers exceeded `handlerTimeout`, oldest first.
     *
     * @type {Set<RunningMessage>}
     */
    #timedOut = new Set();
    /** Pending `whenIdle` calls. @type {(() => void)[]} */
    #waiting = [];
    /** The number of messages being handled, excluding any that timed out. */
    count = 0;

    /** Call this before starting a message's handlers. */
    add(/** @type {RunningMessage} */ message) {
        if (message.packetId !== undefined) {
            this.#byPacketId.set(message.packetId, message);
        }
        // Only an object has an identity, so that's all we can recognize in `send()`.
        if (!message.isCall && typeof message.body === 'object' && message.body !== null) {
            jobsByBody.set(message.body, message);
        }
        this.count += 1;
    }

    /** Resolves when `count` is 0. @returns {Promise<void>} */
    async whenIdle() {
        if (this.count > 0) {
            await new Promise(resolve => {
                this.#waiting.push(() => resolve(undefined));
            });
        }
    }

    /**
     * Returns the running message that an outgoing one replies to, if any. A message to a third
     * party isn't a reply, even if it quotes the ID.
     *
     * @type {(reply: any, destination: string) => RunningMessage | undefined}
     */
    requestOf(reply, destination) {
        const request = reply?.to === undefined ? undefined : this.#byPacketId.get(reply.to);

        return request && (destination === request.from || isReplyQueue(destination))
            ? request
            : undefined;
    }

    /**
     * Returns the running job that an outgoing message *reschedules*, if any. That's when a handler
     * sends the very object it received back to its queue, which is how `@imqueue/job` retries.
     *
     * @type {(body: unknown, destinationKey: string) => RunningMessage | undefined}
     */
    rescheduledBy(body, destinationKey) {
        const job = jobsByBody.get(body);

        return job?.key === destinationKey && !job.isRescheduled ? job : undefined;
    }

    /**
     * Records that a message exceeded `handlerTimeout`. Its handlers may never finish, so it no
     * longer delays a shutdown or holds the transport open.
     */
    timeOut(/** @type {RunningMessage} */ message) {
        this.#release(message);
        if (this.#timedOut.add(message).size > MAX_TIMED_OUT) {
            const [oldest] = this.#timedOut;

            this.#forget(oldest);
        }
    }

    /** Records that a message's handlers finished, whether or not they timed out first. */
    finish(/** @type {RunningMessage} */ message) {
        this.#release(message);
        this.#forget(message);
    }

    #release(/** @type {RunningMessage} */ message) {
        if (!message.isReleased) {
            message.isReleased = true;
            message.releaseTransport?.();
            this.count -= 1;
            if (this.count === 0 && this.#waiting.length > 0) {
                this.#waiting.splice(0).forEach(wake => wake());
            }
        }
    }

    #forget(/** @type {RunningMessage} */ message) {
        this.#timedOut.delete(message);
        jobsByBody.delete(message.body);
        if (this.#byPacketId.get(message.packetId) === message) {
            this.#byPacketId.delete(message.packetId);
        }
    }
}

exports.RunningMessages = RunningMessages;
