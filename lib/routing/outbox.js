// @ts-check
'use strict';

/** @import { Message } from './types.js' */
/** @typedef {{ dropForgotten(): void }} Owner */

/** An estimate of the objects around a packet, core's callback among them. */
const OVERHEAD_BYTES = 800;
/** A full outbox shrinks to this part of its limit, so that it need not do that for each message. */
const SHRINK_TO = 0.9;

/** The messages that the senders of one manager keep for redelivery, up to a limit in bytes. */
class Outbox {
    #limit;
    /** Oldest first. @type {Map<Message, { bytes: number, owner: Owner }>} */
    #messages = new Map();
    #onOverflow;
    bytes = 0;
    forgotten = 0;
    redelivered = 0;

    /**
     * @param {number} limit - in bytes
     * @param {(count: number) => void} onOverflow - so many messages were forgotten
     */
    constructor(limit, onOverflow) {
        this.#limit = limit;
        this.#onOverflow = onOverflow;
    }

    get size() {
        return this.#messages.size;
    }

    has(/** @type {Message | undefined} */ message) {
        return message !== undefined && this.#messages.has(message);
    }

    /**
     * @param {Message} message
     * @param {Owner} owner - is called after some of its messages were forgotten
     */
    add(message, owner) {
        const { packet } = message;
        // Outside ASCII, V8 may need two bytes for each character.
        const bytes =
            packet.length * (Buffer.byteLength(packet) > packet.length ? 2 : 1) + OVERHEAD_BYTES;

        if (bytes > this.#limit) {
            this.#count(1);
            return;
        }
        if (this.bytes + bytes > this.#limit) {
            this.#shrink(SHRINK_TO * this.#limit - bytes);
        }
        this.#messages.set(message, { bytes, owner });
        this.bytes += bytes;
    }

    delete(/** @type {Message} */ message) {
        this.bytes -= this.#messages.get(message)?.bytes ?? 0;
        this.#messages.delete(message);
    }

    #shrink(/** @type {number} */ bytes) {
        const { size } = this;
        const owners = new Set();

        for (const [message, { owner }] of this.#messages) {
            if (this.bytes <= bytes) {
                break;
            }
            this.delete(message);
            owners.add(owner);
        }
        owners.forEach(owner => owner.dropForgotten());
        this.#count(size - this.size);
    }

    #count(/** @type {number} */ forgotten) {
        this.forgotten += forgotten;
        this.#onOverflow(forgotten);
    }
}

exports.Outbox = Outbox;
