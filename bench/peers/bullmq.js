'use strict';

// BullMQ, set up for throughput as its guide suggests: jobs are added in bulk, and removed once
// they complete.

const { Queue, Worker } = require('bullmq');

const connectionTo = port => ({ host: '127.0.0.1', port });

/** Returns a function that adds jobs, and resolves once Redis has stored them. */
function createProducer(port, name) {
    const defaultJobOptions = { removeOnComplete: true };
    const queue = new Queue(name, { connection: connectionTo(port), defaultJobOptions });

    return jobs =>
        jobs.length === 1
            ? queue.add(name, jobs[0])
            : queue.addBulk(jobs.map(data => ({ data, name })));
}

/** Resolves with a function that stops the worker. */
async function startWorker(port, name, concurrency, handle) {
    const options = { concurrency, connection: connectionTo(port) };
    const worker = new Worker(name, job => handle(job.data), options);

    await worker.waitUntilReady();
    return () => worker.close();
}

module.exports = { createProducer, startWorker };
