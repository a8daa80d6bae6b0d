'use strict';

// Creates large backlogs of jobs, for `bench -- backlog` and the full-scale tests. Every sender and
// worker runs in its own process, with a host name as long as a pod's.

const { CommandProcess } = require('./command-process.js');
const { sleep } = require('./wait.js');

const QUEUE_KEY = 'imq:Backlog';

/**
 * @typedef {object} BacklogSettings
 * @property {{ host: string, port: number }[]} brokers
 * @property {object} [manager] - options for our manager. If omitted, core delivers the messages
 * @property {object} [queue] - options for the queues
 * @property {boolean} [safeDelivery]
 */

/** Runs backlog-process.js, which documents its commands. */
class BacklogProcess extends CommandProcess {
    constructor(/** @type {BacklogSettings} */ { brokers, ...settings }) {
        const places = brokers.map(({ host, port }) => ({ host, port }));

        super(require.resolve('./backlog-process.js'), { ...settings, brokers: places });
    }
}

/**
 * Waits until the workers have started `count` handlers in total, and resolves with their `stats`.
 * Rejects if no handler starts for `stallMs`.
 */
async function waitForHandlers(workers, count, stallMs = 30_000) {
    for (let [before, progressAt] = [0, performance.now()]; ; await sleep(50)) {
        const stats = await Promise.all(workers.map(worker => worker.call('stats')));
        const started = stats.reduce((sum, one) => sum + one.started, 0);

        if (started >= count) {
            return stats;
        }
        if (started > before) {
            [before, progressAt] = [started, performance.now()];
        } else if (performance.now() - progressAt > stallMs) {
            throw new Error(`only ${started} of ${count} handlers have started`);
        }
    }
}

module.exports = { BacklogProcess, QUEUE_KEY, waitForHandlers };
