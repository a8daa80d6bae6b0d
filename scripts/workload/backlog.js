'use strict';

// Large backlogs of plain messages, for `bench -- backlog` and for the tests at real size. Each
// sender and each worker is a process of its own, with a host name as long as that of a pod.

const { fork } = require('node:child_process');
const { once } = require('node:events');
const { join } = require('node:path');

const { sleep } = require('./wait.js');

const QUEUE_KEY = 'imq:Backlog';

/**
 * @typedef {object} BacklogSettings
 * @property {{ host: string, port: number }[]} brokers
 * @property {object} [manager] - the options of our manager. Without them, core carries the messages
 * @property {boolean} [safeDelivery]
 */

/** Runs backlog-process.js, which documents its commands. */
class BacklogProcess {
    #child;
    #exited;

    constructor(/** @type {BacklogSettings} */ { brokers, ...settings }) {
        const places = brokers.map(({ host, port }) => ({ host, port }));

        this.#child = fork(join(__dirname, 'backlog-process.js'), [
            JSON.stringify({ ...settings, brokers: places }),
        ]);
        this.#exited = once(this.#child, 'exit');
    }

    /** Runs one command at a time. Rejects if the process has exited. */
    async call(command, argument) {
        const failed = this.#exited.then(([code, signal]) => {
            throw new Error(`a process has exited (${signal ?? code}) during "${command}"`);
        });

        this.#child.send({ argument, command }, () => {});
        const [{ result }] = await Promise.race([once(this.#child, 'message'), failed]);

        return result;
    }

    /** Kills the process, as a memory limit would. */
    async close() {
        this.#child.kill('SIGKILL');
        await this.#exited;
    }
}

/**
 * Waits until these workers together have started `count` handlers, and resolves with the `stats`
 * of each. Rejects if no handler starts for `stallMs`.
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
