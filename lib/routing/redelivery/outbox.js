// @ts-check
'use strict';

/** @import { Message } from '../types.js' */

/** An estimate of the objects around a packet, core's callback among them. */
const OVERHEAD_BYTES = 800;
/** A full outbox shrinks to this part of its limit, so that it need not do that for each message. */
const SHRINK_TO = 0.9;

/** Counts the messages that a manager keeps for redelivery. Above its limit, it forgets the oldest. */
class Outbox {
    #limit;
    #onOverflow;
    /** Their bytes, oldest first. @type {Map<Message, number>} */
    messages = new Map();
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

    add(/** @type {Message} */ message) {
        const { length } = message.packet;
        // Outside ASCII, V8 may need two bytes for each character.
        const bytes =
            OVERHEAD_BYTES + length * (Buffer.byteLength(message.packet) > length ? 2 : 1);

        if (bytes > this.#limit) {
            this.#count(1);
            return;
        }
        if (this.bytes + bytes > this.#limit) {
            this.#shrink(SHRINK_TO * this.#limit - bytes);
        }
        message.isKept = true;
        this.messages.set(message, bytes);
        this.bytes += bytes;
    }

    delete(/** @type {Message} */ message) {
        message.isKept = false;
        this.bytes -= this.messages.get(message) ?? 0;
        this.messages.delete(message);
    }

    #shrink(/** @type {number} */ bytes) {
        const { size } = this.messages;

        for (const message of this.messages.keys()) {
            if (this.bytes <= bytes) {
                break;
            }
            this.delete(message);
        }
        this.#count(size - this.messages.size);
    }

    #count(/** @type {number} */ forgotten) {
        this.forgotten += forgotten;
        this.#onOverflow(forgotten);
    }
}

exports.Outbox = Outbox;
