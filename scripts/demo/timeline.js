'use strict';

const { countCommand } = require('../../harness/info.js');
const { monotonicNow, sleep } = require('../../harness/wait.js');

/** Prints the demo's progress, with a timestamp on each line. */
class Timeline {
    #fleet;
    #start = monotonicNow();
    #workload;

    constructor(fleet, workload) {
        this.#fleet = fleet;
        this.#workload = workload;
    }

    /** Brokers are named A, B, C and so on. */
    name(broker) {
        return String.fromCharCode(65 + this.#fleet.brokers.indexOf(broker));
    }

    print(text) {
        const seconds = (monotonicNow() - this.#start) / 1000;
        console.log(`${seconds.toFixed(1).padStart(5)} s  ${text}`);
    }

    /** Measures and prints the traffic over `seconds`. Resolves with the calls sent per second. */
    async watch(seconds) {
        const before = await this.#sample();
        await sleep(seconds * 1000);
        const after = await this.#sample();
        const rate = (from, to) => Math.round((1000 * (to - from)) / (after.at - before.at));
        const calls = String(rate(before.answered, after.answered)).padStart(5);
        const rates = new Map(
            this.#fleet.brokers.map((broker, index) => [
                broker,
                rate(before.messages[index], after.messages[index]) || 0,
            ]),
        );
        const columns = [...rates].map(([broker, count]) =>
            `${this.name(broker)} ${count || '-'}`.padEnd(7),
        );

        this.print(`${calls} calls/s answered    batches/s: ${columns.join('').trimEnd()}`);
        return rate(before.sent, after.sent);
    }

    async #sample() {
        const { answered, sent } = await this.#workload.stats();
        // A stopped or frozen broker can't report its count.
        const counts = this.#fleet.brokers.map(broker =>
            Promise.race([countCommand(broker, 'lpush').catch(() => NaN), sleep(250, NaN)]),
        );

        return { answered, at: monotonicNow(), messages: await Promise.all(counts), sent };
    }
}

exports.Timeline = Timeline;
