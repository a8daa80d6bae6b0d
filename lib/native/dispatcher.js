// @ts-check
'use strict';

const { now } = require('../time.js');

/** @import { Consumer } from './types.js' */

/** After a batch that took less, the next one may be larger. */
const FAST_MS = 5;
/** After this time, the rest of a batch goes back to Redis, where another process can take it. */
const SLOW_MS = 50;
const MAX_STEP_SIZE = 8;

/**
 * Hands batches to their readers, a few messages in each turn of the event loop. Handlers often do their
 * work in microtasks, so their time is known only in the next turn.
 */
class Dispatcher {
    /** Oldest first. @type {{ count: number, endpoint: string, id: number, packets: string[], reader: Consumer | undefined }[]} */
    #batches = [];
    #native;
    /** When the oldest batch began, and its latest step. */
    #startedAt = 0;
    #steppedAt = 0;
    #stepSize = 1;

    constructor(/** @type {import('../../binding.js').Transport} */ native) {
        this.#native = native;
    }

    get isIdle() {
        return this.#batches.length === 0;
    }

    /** @type {(reader: Consumer | undefined, id: number, endpoint: string, packets: string[]) => void} */
    add(reader, id, endpoint, packets) {
        this.#batches.push({ count: 0, endpoint, id, packets, reader });
    }

    /** Call it once in each turn, until it is idle. */
    step() {
        const time = now();

        if (this.#batches[0]?.count > 0) {
            const [{ count, packets, reader }] = this.#batches;
            const isFast = time - this.#steppedAt < FAST_MS;

            this.#stepSize = isFast ? Math.min(2 * this.#stepSize, MAX_STEP_SIZE) : 1;
            if (count === packets.length || time - this.#startedAt > SLOW_MS) {
                this.#finish(time - this.#startedAt < FAST_MS && !reader?.isBusy?.());
            }
        }
        while (!this.isIdle && !this.#batches[0].reader?.wantsMore?.()) {
            this.#finish(false);
        }
        const [batch] = this.#batches;

        if (batch) {
            const end = Math.min(batch.count + this.#stepSize, batch.packets.length);

            this.#startedAt = batch.count === 0 ? time : this.#startedAt;
            this.#steppedAt = time;
            while (batch.count < end && batch.reader?.wantsMore?.()) {
                const index = batch.count++;

                batch.reader.receive(batch.packets[index], batch.endpoint, batch.id + index);
            }
        }
    }

    /** Gives back all that no handler has got. */
    abort() {
        while (!this.isIdle) {
            this.#finish(false);
        }
    }

    #finish(/** @type {boolean} */ isFast) {
        const [{ count, id }] = this.#batches.splice(0, 1);

        this.#native.dispatched(id, count, isFast);
    }
}

exports.Dispatcher = Dispatcher;
