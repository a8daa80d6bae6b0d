'use strict';

// A publisher or worker that uses @imqueue/job through the preload, as docs/tools.md describes. It
// reports each run and each logged error to its parent. A job asks for a retry on its first run.

const { JobQueuePublisher, JobQueueWorker } = require('../../support/fixtures/imqueue-job.js');

const [role, retryDelay] = process.argv.slice(1);
const logger = { error: line => process.send({ error: String(line) }), info() {}, warn() {} };
const queue = new (role === 'worker' ? JobQueueWorker : JobQueuePublisher)({
    logger,
    name: 'Work',
});
const seen = new Set();

if (role === 'worker') {
    queue.onPop(job => {
        const isDone = seen.has(job.number) || retryDelay === undefined;

        seen.add(job.number);
        process.send({ isDone, job: { number: job.number } });
        return isDone ? undefined : Number(retryDelay);
    });
} else {
    process.on('message', job => queue.push(job));
}
queue.start().then(() => process.send({ isStarted: true }));
process.on('disconnect', () => process.exit());
