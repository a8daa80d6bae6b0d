// @ts-check
'use strict';

/** So many handlers that have timed out are remembered, in case they still reply. */
const MAX_TIMED_OUT = 10_000;

/**
 * @typedef {object} RunningMessage
 * @property {number} id - the transport's number for the message
 * @property {unknown} packetId - the id that an rpc reply names as its request. `undefined` if the reply does not matter
 * @property {boolean} isAnswered
 * @property {boolean} isReleased - whether the handler has ended or timed out
 * @property {(() => unknown) | undefined} letGo - with a lease: ends the hold that keeps the transport open
 */

/** The messages of one queue whose handlers have not ended. The transport owns their leases. */
class RunningMessages {
    /** The newest run of each packet. @type {Map<unknown, RunningMessage>} */
    #byPacketId = new Map();
    /** Oldest first. @type {Set<RunningMessage>} */
    #timedOut = new Set();
    /** Without the handlers that have timed out. */
    count = 0;

    add(/** @type {RunningMessage} */ message) {
        if (message.packetId !== undefined) {
            this.#byPacketId.set(message.packetId, message);
        }
        this.count += 1;
    }

    /** The message that a reply answers, if that message is running here. */
    requestOf(/** @type {any} */ reply) {
        return reply?.to === undefined ? undefined : this.#byPacketId.get(reply.to);
    }

    /** The handler may never end, so nothing waits for it any longer. */
    timeOut(/** @type {RunningMessage} */ message) {
        this.#release(message);
        if (this.#timedOut.add(message).size > MAX_TIMED_OUT) {
            const [oldest] = this.#timedOut;

            this.#forget(oldest);
        }
    }

    end(/** @type {RunningMessage} */ message) {
        this.#release(message);
        this.#forget(message);
    }

    #release(/** @type {RunningMessage} */ message) {
        if (!message.isReleased) {
            message.isReleased = true;
            message.letGo?.();
            this.count -= 1;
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
