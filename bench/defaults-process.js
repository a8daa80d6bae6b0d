'use strict';

// A sender or a worker, started by defaults.js. Each command resolves with jobs per second.

const { serveCommands } = require('../harness/command-process.js');
const { times } = require('../harness/helpers.js');
const { core } = require('../harness/imqueue.js');
const { queueOptions } = require('../harness/queue-options.js');
const { monotonicNow, sleep } = require('../harness/wait.js');

const { ports, subject, warmUpMs } = JSON.parse(process.argv[2]);
const brokers = ports.map((/** @type {number} */ port) => ({ host: '127.0.0.1', port }));
const queue = new core.ClusteredRedisQueue('Jobs', queueOptions(subject, brokers));
let count = 0;

/** @type {(run: (ms: number) => Promise<unknown>, ms: number) => Promise<number>} */
async function measure(run, ms) {
    await queue.start();
    await run(warmUpMs);
    const [startedAt, before] = [monotonicNow(), count];

    await run(ms);
    return (1000 * (count - before)) / (monotonicNow() - startedAt);
}

serveCommands({
    read(/** @type {number} */ ms) {
        queue.on('message', () => void (count += 1));
        return measure(sleep, ms);
    },

    /** @type {(load: { burst: number, job: object, ms: number }) => Promise<number>} */
    send({ burst, job, ms }) {
        const send = () => queue.send('Unread', job);

        return measure(async duration => {
            for (const end = monotonicNow() + duration; monotonicNow() < end; count += burst) {
                await (burst === 1 ? send() : Promise.all(times(burst, send)));
            }
        }, ms);
    },
});
