// @ts-check
'use strict';

/**
 * A handler that has timed out may still reply, so its message is remembered. This limits the
 * memory used by handlers that never finish.
 */
const MAX_TIMED_OUT = 10_000;

/**
 * @typedef {object} RunningMessage
 * @property {number} id - the transport's number for the message and its lease
 * @property {unknown} packetId - the id in the packet, which an rpc reply repeats in its field
 *     `to`. `undefined` if the transport does not need to know the reply
 * @property {boolean} isAnswered - whether a handler has sent a reply
 * @property {boolean} isReleased - whether the handlers have ended or timed out
 * @property {(() => unknown) | undefined} releaseTransport - ends the hold that keeps the transport
 *     open for the lease. `undefined` without a lease
 */

/**
 * The messages of one queue whose handlers have not ended. The queue uses them to match a reply
 * with its request, and to wait for handlers at a signal.
 *
 * Nothing here changes a lease. The transport owns the leases: see crates/transport/src/leases/.
 */
class RunningMessages {
    /**
     * If a packet runs twice in this process, this has the newer run.
     *
     * @type {Map<unknown, RunningMessage>}
     */
    #byPacketId = new Map();
    /**
     * The messages whose handlers have exceeded `handlerTimeout`, oldest first.
     *
     * @type {Set<RunningMessage>}
     */
    #timedOut = new Set();
    /** The callers of `whenIdle`. @type {(() => void)[]} */
    #waiting = [];
    /** How many messages are being handled, without those that have timed out. */
    count = 0;

    /** The handlers of a message are about to start. */
    add(/** @type {RunningMessage} */ message) {
        if (message.packetId !== undefined) {
            this.#byPacketId.set(message.packetId, message);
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

    /** The running message that an outgoing message answers. `undefined` if there is none. */
    requestOf(/** @type {any} */ reply) {
        return reply?.to === undefined ? undefined : this.#byPacketId.get(reply.to);
    }

    /**
     * The handlers have exceeded `handlerTimeout`. They may never end, so neither a shutdown nor
     * the transport waits for them any longer.
     */
    timeOut(/** @type {RunningMessage} */ message) {
        this.#release(message);
        if (this.#timedOut.add(message).size > MAX_TIMED_OUT) {
            const [oldest] = this.#timedOut;

            this.#forget(oldest);
        }
    }

    /** The handlers of a message have ended, in time or after a timeout. */
    end(/** @type {RunningMessage} */ message) {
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
        if (this.#byPacketId.get(message.packetId) === message) {
            this.#byPacketId.delete(message.packetId);
        }
    }
}

exports.RunningMessages = RunningMessages;
