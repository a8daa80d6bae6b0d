'use strict';

const { Semaphore } = require('../../fleet/semaphore.js');

/** How many counts to run concurrently. Each sends several commands to every broker. */
const COUNT_CONCURRENCY = 8;

/** Limits how many queues and consumers one count covers, since each adds to those commands. */
const BATCH_WEIGHT = 200;

/**
 * Counts waiting and running messages for autoscalers. Running ones matter because a busy service
 * that keeps up has an empty queue, and shouldn't be scaled in. Both methods reject if a count is
 * unknown, since an autoscaler would read 0 as idle.
 */
class WorkCounter {
    #observer;
    #semaphore = new Semaphore(COUNT_CONCURRENCY);
    /** Concurrent requests for a queue share one count. @type {Map<string, Promise<number>>} */
    #counts = new Map();

    constructor(/** @type {import('../../fleet/observer.js').Observer} */ observer) {
        this.#observer = observer;
    }

    countOne(/** @type {string} */ name) {
        const count =
            this.#counts.get(name) ??
            this.#semaphore
                .run(() => this.#observer.countWork([name]))
                .then(([total]) => total)
                .finally(() => this.#counts.delete(name));

        this.#counts.set(name, count);
        return count;
    }

    /** Counts one batch at a time, so that single-queue requests aren't starved. */
    async countAll() {
        const { queues, unknown } = this.#observer.snapshot;
        const entries = [];

        if (unknown.length > 0) {
            throw new Error(unknown[0]);
        }
        for (const names of inBatches(queues)) {
            // A request for one queue doesn't share ours, which fails if any of the queues does.
            const shared = names.map(name => this.#counts.get(name));
            const others = names.filter((_, index) => !shared[index]);
            const [counted, ...counts] = await Promise.all([
                this.#semaphore.run(() => this.#observer.countWork(others)),
                ...shared,
            ]);

            entries.push(...names.map((name, index) => [name, counts[index] ?? counted.shift()]));
        }
        return Object.fromEntries(entries);
    }
}

/** Yields the queues' names. @param {{ name: string, consumers: number | null }[]} queues */
function* inBatches(queues) {
    /** @type {string[]} */
    let names = [];
    let weight = 0;

    for (const [index, { consumers, name }] of queues.entries()) {
        names.push(name);
        weight += 1 + (consumers ?? BATCH_WEIGHT / COUNT_CONCURRENCY);
        if (weight >= BATCH_WEIGHT || index === queues.length - 1) {
            yield names;
            [names, weight] = [[], 0];
        }
    }
}

exports.WorkCounter = WorkCounter;
