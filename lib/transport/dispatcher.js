'use strict';

// Imported so that fake timers in the user's tests can't replace it.
const { setImmediate } = require('node:timers');

const { now } = require('../util/time.js');

/** @import { Receiver } from '../native/types.js' */
/** @import { Source } from '../queue/late-calls.js' */

/**
 * If starting a batch's handlers takes longer than this, the rest are requeued for another process
 * to take. Any shorter, and garbage collection pauses would trigger it.
 */
const BATCH_TIMEOUT_MS = 50;

/**
 * @typedef {object} Batch - messages that the transport read from one broker
 * @property {number} id
 * @property {number} addedAt - when the event loop took it
 * @property {Source} source
 * @property {string[]} packets - oldest first
 * @property {Receiver | undefined} reader - `undefined` if the reader has closed
 * @property {number} startedCount - how many packets have been passed to the reader
 * @property {number} [startedAt] - when dispatching began
 */

/**
 * Passes each batch of messages to its reader, using one `setImmediate` per message.
 *
 * rpc calls service methods in a microtask, and Node.js drains microtasks between immediates. So if
 * a method blocks the event loop, the rest of the batch hasn't started yet, and the transport can
 * still requeue it.
 */
class Dispatcher {
    /** @type {Set<Batch>} */
    #batches = new Set();
    #native;

    constructor(/** @type {import('../../binding.js').Transport} */ native) {
        this.#native = native;
    }

    get isIdle() {
        return this.#batches.size === 0;
    }

    /**
     * @param {Receiver | undefined} reader
     * @param {number} id
     * @param {Source} source
     * @param {string[]} packets
     */
    add(reader, id, source, packets) {
        const batch = {
            addedAt: now(),
            id,
            packets,
            reader,
            source,
            startedAt: undefined,
            startedCount: 0,
        };

        this.#batches.add(batch);
        // Schedule one extra step to finish the batch.
        for (let step = 0; step <= packets.length; step += 1) {
            setImmediate(this.#step, batch);
        }
    }

    /**
     * Starts the next message, or finishes the batch. If the queue has stopped or the batch is
     * taking too long, it finishes early, and the transport requeues the remaining messages.
     */
    #step = (/** @type {Batch} */ batch) => {
        if (!this.#batches.has(batch)) {
            return;
        }
        const { id, packets, reader, source } = batch;
        const time = now();
        const elapsed = time - (batch.startedAt ??= time);
        const isComplete = batch.startedCount === packets.length;
        const mayStart = !isComplete && elapsed <= BATCH_TIMEOUT_MS && reader?.wantsMore?.();
        // `startNext` returns `null` if the transport has already requeued the rest of the batch.
        const messageId = mayStart ? this.#native.startNext(id) : null;

        if (messageId === null) {
            this.#batches.delete(batch);
            this.#native.dispatched(id, batch.startedAt - batch.addedAt, elapsed);
        } else {
            reader?.receive(packets[batch.startedCount++], source, messageId);
        }
    };
}

exports.Dispatcher = Dispatcher;
