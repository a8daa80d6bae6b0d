// @ts-check
'use strict';

// Not the global one: fake timers in a service's tests would stop it.
const { setImmediate } = require('node:timers');

const { now } = require('../time.js');

/** @import { Consumer } from './types.js' */

/** After a batch that took less, the next one may be larger. */
const FAST_MS = 5;
/** After this time, the rest of a batch goes back to Redis, where another process can take it. */
const SLOW_MS = 50;

/**
 * @typedef {object} Batch
 * @property {number} id
 * @property {string} endpoint - of the broker that it came from
 * @property {string[]} packets - oldest first
 * @property {Consumer | undefined} reader
 * @property {number} startedCount
 * @property {number} [startedAt]
 */

/**
 * Hands batches to their readers, with one immediate for each message.
 *
 * Node.js runs all microtasks between two immediates, and rpc calls a method in a microtask. So if a method blocks
 * the event loop, the messages behind it have not been started, and the transport can still requeue them.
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

    /** @type {(reader: Consumer | undefined, id: number, endpoint: string, packets: string[]) => void} */
    add(reader, id, endpoint, packets) {
        const batch = { endpoint, id, packets, reader, startedAt: undefined, startedCount: 0 };

        this.#batches.add(batch);
        // One more than there are messages: the last immediate ends the batch.
        for (let step = 0; step <= packets.length; step += 1) {
            setImmediate(this.#step, batch);
        }
    }

    #step = (/** @type {Batch} */ batch) => {
        if (!this.#batches.has(batch)) {
            return;
        }
        const { endpoint, id, packets, reader } = batch;
        const time = now();
        const elapsed = time - (batch.startedAt ??= time);
        const isComplete = batch.startedCount === packets.length;
        const mayStart = !isComplete && elapsed <= SLOW_MS && reader?.wantsMore?.();
        const message = mayStart ? this.#native.startNext(id) : null;

        if (message === null) {
            this.#batches.delete(batch);
            this.#native.dispatched(id, isComplete && elapsed < FAST_MS && !reader?.isBusy?.());
        } else {
            reader?.receive(packets[batch.startedCount++], endpoint, message);
        }
    };
}

exports.Dispatcher = Dispatcher;
