'use strict';

/**
 * We remember timed-out messages because their handlers may still reply. This limit bounds the
 * memory used by handlers that never finish.
 */
const MAX_TIMED_OUT = 10_000;

/**
 * @typedef {object} RunningMessage
 * @property {number} id - the transport's ID for the message and its lease
 * @property {unknown} packetId - the ID in the packet, which an rpc reply echoes in its `to` field.
 *     `undefined` if the transport doesn't need to track the reply
 * @property {unknown} body - what the handlers received. Only set with `atLeastOnce`
 * @property {boolean} hasFailed - whether a handler threw or rejected, or rpc failed to reply
 * @property {boolean} isAnswered - whether a handler has sent a reply or rescheduled the message
 * @property {boolean} isReleased - whether the handlers have finished or timed out
 * @property {(() => unknown) | undefined} releaseTransport - releases the hold that keeps the
 *     transport open for the lease, if there is one
 */

/**
 * Tracks a queue's unfinished messages, so that it can match replies to requests and wait for
 * handlers on shutdown.
 *
 * This doesn't affect leases, which belong to the transport (crates/transport/src/leases/).
 */
class RunningMessages {
    /** @type {Map<unknown, RunningMessage>} */
    #byBody = new Map();
    /**
     * If a packet runs twice in this process, the newer run wins.
     *
     * @type {Map<unknown, RunningMessage>}
     */
    #byPacketId = new Map();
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
        if (typeof message.body === 'object' && message.body !== null) {
            this.#byBody.set(message.body, message);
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

    /** Returns the running message that an outgoing one replies to, if any. */
    requestOf(/** @type {any} */ reply) {
        return reply?.to === undefined ? undefined : this.#byPacketId.get(reply.to);
    }

    /**
     * Returns the running job that a message to its own queue *reschedules*, if any. That's when a
     * handler sends the very object it received, which is how `@imqueue/job` retries.
     */
    rescheduledBy(/** @type {unknown} */ body) {
        const job = this.#byBody.get(body);

        return job?.isAnswered ? undefined : job;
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
        this.#byBody.delete(message.body);
        if (this.#byPacketId.get(message.packetId) === message) {
            this.#byPacketId.delete(message.packetId);
        }
    }
}

exports.RunningMessages = RunningMessages;
