'use strict';

const { CallTimeout } = require('./call-timeout.js');
const { errorReply } = require('./error-reply.js');
const { encode, isReplyQueue } = require('./packet.js');
const { keyOf, readDelay } = require('./settings.js');

/** Turns the arguments of a queue's `send()` into messages for the transport. */
class MessageBuilder {
    /** Only an rpc client's reply queue has one. */
    #callTimeout;
    #handle;
    #imq;
    #pool;

    /**
     * @param {import('../native/types.js').CoreQueue} imq - the sending queue
     * @param {import('../transport/pool.js').TransportPool} pool
     * @param {import('../transport/handle.js').TransportHandle} handle
     */
    constructor(imq, pool, handle) {
        this.#handle = handle;
        this.#imq = imq;
        this.#pool = pool;
        this.#callTimeout = isReplyQueue(imq.name)
            ? new CallTimeout(imq.options, pool.logger)
            : undefined;
    }

    /** Until this resolves, calls may be built without their timeouts. */
    get ready() {
        return this.#callTimeout?.ready;
    }

    /**
     * @param {string} id - the message's UUID
     * @param {string} to - the destination queue's name
     * @param {any} message
     * @param {number} [delay] - in ms
     * @param {number} [answers] - the ID of the running message that this one replies to or
     *     reschedules
     * @throws {Error} if the delay is invalid, or if the message can't be encoded and isn't a reply
     */
    build(id, to, message, delay, answers) {
        // This is how the transport tells a call from a job. 0 means that it has no time limit.
        const callTimeout = this.isCall(message) ? this.#callTimeout?.of(message) : undefined;
        const delayMs = readDelay(delay);
        /** @type {import('./packet.js').Envelope} */
        const envelope = { id, message, from: this.#imq.name };

        // Delayed calls get no deadline, since the caller may exit long before they run. Neither do
        // calls that are waiting for the first broker, since rpc hasn't started their timer yet.
        if (callTimeout && delayMs <= 0 && this.#handle.transport?.hasConnected) {
            envelope.sentAt = Date.now();
            envelope.timeout = callTimeout;
        }
        return {
            answers,
            callTimeout,
            delay: delayMs,
            id,
            key: keyOf(this.#imq, to),
            packet: this.#encode(envelope, to),
        };
    }

    /** Whether a message is an rpc request from this queue's client. */
    isCall(/** @type {any} */ message) {
        return (
            this.#callTimeout !== undefined &&
            message?.from === this.#imq.name &&
            typeof message.method === 'string'
        );
    }

    /**
     * Encodes a message. If it's an rpc reply that can't be sent, encodes an error reply instead.
     *
     * @type {(envelope: import('./packet.js').Envelope, to: string) => string}
     */
    #encode(envelope, to) {
        const { from, id, message } = envelope;
        const { options } = this.#imq;
        const { counters, logger } = this.#pool;
        const { maxMessageBytes } = this.#pool.settings;

        try {
            return encode(envelope, options, maxMessageBytes);
        } catch (/** @type {any} */ error) {
            const reply = errorReply(from, to, message, error);

            counters.failures.tooLarge += Number(error?.code === 'ERR_MESSAGE_TOO_LARGE');
            if (!reply) {
                throw error;
            }
            const { message: line, method } = reply.error;

            logger.report('error', 'unsendableReply', line, `${from}.${method}`, 1);
            return encode({ id, message: reply, from }, options, maxMessageBytes);
        }
    }
}

exports.MessageBuilder = MessageBuilder;
