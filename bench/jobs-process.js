'use strict';

// A producer or worker process, started by jobs.js.

const { serveCommands } = require('../harness/command-process.js');
const { median } = require('../harness/helpers.js');
const { queueOptions } = require('../harness/queue-options.js');
const { monotonicNow, sleep } = require('../harness/wait.js');

const QUEUE = 'Jobs';
/** BullMQ's guide suggests 100 to 300, and it was fastest with 100. Core has no limit. */
const CONCURRENCY = 100;
/** The producer stores this many jobs, waits for the broker to confirm them, and repeats. */
const BATCH_SIZE = 256;
/** Brings a job's JSON to about 200 bytes. */
const PADDING = 'x'.repeat(160);

const { port, system } = JSON.parse(process.argv[2]);

function imqueue(subject) {
    async function start(name, handle) {
        const { ClusteredRedisQueue } = require('../harness/imqueue.js').core;
        const options = queueOptions(subject, [{ host: '127.0.0.1', port }]);
        // Core 2.x revokes active leases whenever this TTL elapses.
        const queue = new ClusteredRedisQueue(name, { ...options, safeDeliveryTtl: 300_000 });

        await queue.on('message', handle).start();
        return { manager: options.clusterManagers?.[0], queue };
    }

    return {
        startWorker: handle => start(QUEUE, handle),
        async createProducer() {
            const { manager, queue } = await start('Producer', () => {});

            async function storeBatch(jobs) {
                await Promise.all(jobs.map(job => queue.send(QUEUE, job)));
                // Core can't wait for a confirmation.
                await manager?.flush();
            }

            return jobs =>
                manager && jobs.length === 1
                    ? manager.sendAndConfirm(queue, QUEUE, jobs[0])
                    : storeBatch(jobs);
        },
    };
}

/** `createProducer` resolves with a function that stores an array of jobs. */
const SYSTEMS = {
    core: () => imqueue({ safeDelivery: true }),
    ours: () => imqueue({ manager: { atLeastOnce: true, concurrency: CONCURRENCY } }),
    bullmq(bullmq = require('./peers/bullmq.js')) {
        return {
            createProducer: () => bullmq.createProducer(port, QUEUE),
            startWorker: handle => bullmq.startWorker(port, QUEUE, CONCURRENCY, handle),
        };
    },
    jetstream(nats = require('./peers/nats.js')) {
        return {
            async createProducer() {
                const store = nats.createPublisher(await nats.connect(port));

                return jobs => Promise.all(jobs.map(job => store(QUEUE, job)));
            },
            startWorker: async handle =>
                nats.consumeWorkQueue(await nats.connect(port), QUEUE, handle),
        };
    },
};

const { createProducer, startWorker } = SYSTEMS[system]();
const createJob = () => ({ padding: PADDING, sentAt: monotonicNow() });
const waits = [];
let onJob = () => {};
let store;

serveCommands({
    async startProducer() {
        store = await createProducer();
    },

    async sendBatches(count) {
        for (let sent = 0; sent < count; sent += BATCH_SIZE) {
            await store(Array.from({ length: Math.min(BATCH_SIZE, count - sent) }, createJob));
        }
    },

    async sendSlowly({ count, intervalMs }) {
        const stored = [];

        while (stored.length < count) {
            stored.push(store([createJob()]));
            await sleep(intervalMs);
        }
        await Promise.all(stored);
    },

    /** Waits for each job to be stored before sending the next. Returns the median wait in ms. */
    async sendOneByOne(count) {
        const times = [];

        while (times.length < count) {
            const job = createJob();

            await store([job]);
            times.push(monotonicNow() - job.sentAt);
        }
        return median(times);
    },

    async startWorker() {
        await startWorker(async ({ sentAt }) => {
            waits.push(monotonicNow() - sentAt);
            onJob();
        });
    },

    /** Resolves with the median wait in ms once `count` more jobs have run. */
    async waitForJobs(count) {
        await new Promise(resolve => {
            onJob = () => waits.length >= count && resolve();
            onJob();
        });
        return median(waits.splice(0, count));
    },
});
