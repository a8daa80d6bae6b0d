// @ts-check
'use strict';

const { Turns } = require('../../fleet/turns.js');

/** How many queues are counted at a time. Each count sends several commands to every broker. */
const QUEUES_AT_ONCE = 8;

/**
 * Counts the messages that wait or run, for autoscalers. A service that keeps up has an empty
 * queue, and must not be scaled in for that. Both methods reject if a number is unknown, because an
 * autoscaler would take 0 for an idle queue.
 */
class WorkCounter {
    #observer;
    #turns = new Turns(QUEUES_AT_ONCE);
    /** Simultaneous requests for a queue share one count. @type {Map<string, Promise<number>>} */
    #counts = new Map();

    constructor(/** @type {import('../../fleet/observer.js').Observer} */ observer) {
        this.#observer = observer;
    }

    countOne(/** @type {string} */ name) {
        const count =
            this.#counts.get(name) ??
            this.#turns
                .take(() => this.#observer.countWork(name))
                .finally(() => this.#counts.delete(name));

        this.#counts.set(name, count);
        return count;
    }

    /** Counts a few queues at a time, so that requests for one queue can get in between. */
    async countAll() {
        const { queues, unknown } = this.#observer.snapshot;
        const entries = [];

        if (unknown.length > 0) {
            throw new Error(unknown[0]);
        }
        for (let start = 0; start < queues.length; start += QUEUES_AT_ONCE) {
            const batch = queues
                .slice(start, start + QUEUES_AT_ONCE)
                .map(async ({ name }) => [name, await this.countOne(name)]);

            entries.push(...(await Promise.all(batch)));
        }
        return Object.fromEntries(entries);
    }
}

exports.WorkCounter = WorkCounter;
