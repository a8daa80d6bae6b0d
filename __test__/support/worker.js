'use strict';

const { CommandProcess } = require('../../harness/command-process.js');

/** Long enough for a worker to start or run a job on a busy machine. */
const TIMEOUT_MS = 30_000;

/** Controls fixtures/worker-process.js, which describes the settings. */
class Worker extends CommandProcess {
    /** Starts a worker, which `fleet` kills after the test. */
    static async start(fleet, brokers, settings) {
        const worker = new Worker(
            require.resolve('./fixtures/worker-process.js'),
            { ...settings, brokers: brokers.map(({ port }) => ({ host: '127.0.0.1', port })) },
            { callTimeout: TIMEOUT_MS, quiet: true },
        );

        fleet.keep({ close: () => worker.kill() });
        await worker.call('start');
        return worker;
    }

    /** Sends a job to the worker's own queue, and waits for its handler to start. */
    async run(name, options) {
        await this.call('send', { name, ...options });
        await this.waitForEvent(event => event.name === name, TIMEOUT_MS);
    }
}

exports.Worker = Worker;
