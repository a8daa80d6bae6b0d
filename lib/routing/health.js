// @ts-check
'use strict';

const { CircuitBreaker } = require('./circuit-breaker.js');
const { CONFIG } = require('./config.js');

/** @import { Request } from './types.js' */

/** What the replies of one broker say about it. All clusters of a process share this. */
class Health {
    /** The pending requests are a linked list, since each send reads the oldest. @type {Request | undefined} */
    #oldest;
    /** @type {Request | undefined} */
    #newest;
    #lastWriteAt = -Infinity;
    /** Only the long queues, by key. @type {Map<string, { at: number, length: number }>} */
    #lengths = new Map();
    counters = { circuitOpens: 0, redelivered: 0, refused: 0, unknown: 0, written: 0 };
    lastReplyAt = -Infinity;
    pending = 0;

    /** @param {import('./circuit-breaker.js').OnChange} onCircuitChange */
    constructor(onCircuitChange) {
        this.circuit = new CircuitBreaker((isOpen, cause) => {
            this.counters.circuitOpens += Number(isOpen);
            onCircuitChange(isOpen, cause);
        });
    }

    /** When the oldest pending request was sent. `Infinity` if there is none. */
    get waitingSince() {
        return this.#oldest?.sentAt ?? Infinity;
    }

    get hasPendingWrite() {
        return this.waitingSince <= this.#lastWriteAt;
    }

    begin(/** @type {Request} */ request) {
        if (this.#newest) {
            this.#newest.next = request;
        }
        this.#newest = request;
        this.#oldest ??= request;
        this.pending += 1;
        this.#lastWriteAt = request.message ? request.sentAt : this.#lastWriteAt;
    }

    end(/** @type {Request} */ request) {
        request.isPending = false;
        this.pending -= 1;
        while (this.#oldest && !this.#oldest.isPending) {
            const ended = this.#oldest;

            this.#oldest = ended.next;
            ended.next = undefined;
        }
        if (!this.#oldest) {
            this.#newest = undefined;
        }
    }

    /** The pending requests that were sent before this time. */
    sentBefore(/** @type {number} */ time) {
        const requests = [];

        for (let one = this.#oldest; one && one.sentAt < time; one = one.next) {
            requests.push(one);
        }
        return requests.filter(one => one.isPending);
    }

    /** @type {(key: string, length: number, now: number) => void} */
    setLength(key, length, now) {
        if (length > CONFIG.longQueue) {
            this.#lengths.set(key, { at: now, length });
        } else if (this.#lengths.size > 0) {
            this.#lengths.delete(key);
        }
    }

    /** 0 unless the queue was long a moment ago. @type {(key: string, now: number) => number} */
    lengthOf(key, now) {
        const known = this.#lengths.size > 0 && this.#lengths.get(key);

        return known && now - known.at <= CONFIG.lengthTtl ? known.length : 0;
    }

    forgetOldLengths(/** @type {number} */ now) {
        this.#lengths.forEach((_, key) => this.lengthOf(key, now) || this.#lengths.delete(key));
    }
}

exports.Health = Health;
