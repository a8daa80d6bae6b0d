'use strict';

// A publisher or worker that uses @imqueue/job through the preload, as docs/jobs.md describes. It
// reports each run and each logged error to its parent. A job asks for a retry on its first run.

const imqueue = require('../../../harness/imqueue.js');

/** Sends and handles jobs the same way as @imqueue/job 3.1, which isn't a dev dependency. */
class JobQueueStandIn {
    constructor({ logger, name }) {
        const options = { logger, prefix: 'imq-job', safeDelivery: true, safeDeliveryTtl: 10_000 };

        this.imq = imqueue.core.default.create(name, options);
        this.send = (body, delay) => this.imq.send(name, body, delay, logger.error);
    }

    start() {
        return this.imq.start();
    }

    push(job) {
        this.send({ job }).catch(logger.error);
    }

    onPop(handler) {
        this.imq.on('message', async body => {
            const delay = await handler(body.job);

            return delay >= 0 && this.send(body, delay);
        });
    }
}

const { JobQueuePublisher = JobQueueStandIn, JobQueueWorker = JobQueueStandIn } = imqueue.job ?? {};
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
