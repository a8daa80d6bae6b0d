'use strict';

const { IMQDelay } = require('./imqueue.js').rpc;
const { monotonicNow, waitFor } = require('./wait.js');

/** Makes calls with a `CalculatorClient`, checks the answers, and counts the outcomes. */
class Caller {
    #client;
    #slowMs;
    /** `longestMs` and `slow` leave out delayed calls. */
    counts = { answered: 0, delayed: 0, failed: 0, longestMs: 0, sent: 0, slow: 0 };
    errors = [];
    /** The failed and pending calls, as `{ sentAt, error }`. */
    unanswered = new Set();

    constructor(client, slowMs = 100) {
        this.#client = client;
        this.#slowMs = slowMs;
    }

    /** Never rejects. `delay` is in ms. */
    async call(number, delay = 0) {
        const { counts } = this;
        const record = { sentAt: monotonicNow() };

        counts.sent += 1;
        counts.delayed += Number(delay > 0);
        this.unanswered.add(record);
        try {
            const answer = await this.#client.double(
                number,
                ...(delay ? [new IMQDelay(delay)] : []),
            );
            const ms = delay ? 0 : monotonicNow() - record.sentAt;

            if (answer !== 2 * number) {
                throw new Error(`wrong answer: ${answer}`);
            }
            this.unanswered.delete(record);
            counts.answered += 1;
            counts.longestMs = Math.max(counts.longestMs, ms);
            counts.slow += Number(ms > this.#slowMs);
        } catch (error) {
            record.error = error.message;
            this.errors.push(error.message);
            counts.failed += 1;
        }
    }

    /** Waits up to `timeout` ms for the pending calls. */
    async settle(timeout) {
        await waitFor(() => this.unanswered.size === this.counts.failed, timeout).catch(() => {});
    }
}

exports.Caller = Caller;
