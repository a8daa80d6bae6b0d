'use strict';

// A producer or worker process, started by jobs.js.

const { serveCommands } = require('../harness/command-process.js');
const { median } = require('../harness/helpers.js');
const { TUNED, queueOptions } = require('../harness/queue-options.js');
const { monotonicNow, sleep } = require('../harness/wait.js');

const QUEUE = 'Jobs';
/** The producer stores this many jobs, waits for the broker to confirm them, and repeats. */
const BATCH_SIZE = 256;

const { bytes, inFlight, ports, system } = JSON.parse(process.argv[2]);
const [port] = ports;
/** The rest of a job's JSON takes about 40 bytes. */
const padding = 'x'.repeat(bytes - 40);

function imqueue(subject) {
    async function start(name, handle) {
        const { ClusteredRedisQueue } = require('../harness/imqueue.js').core;
        const options = queueOptions(
            subject,
            ports.map(one => ({ host: '127.0.0.1', port: one })),
        );
        // Core 2.x revokes active leases whenever this TTL elapses.
        const queue = new ClusteredRedisQueue(name, { ...options, safeDeliveryTtl: 300_000 });

        await queue.on('message', handle).start();
        return { manager: options.clusterManagers?.[0], queue };
    }

    return {
        async startWorker(handle) {
            const { queue } = await start(QUEUE, handle);

            return () => queue.stop();
        },
        async createProducer() {
            const { manager, queue } = await start('Producer', () => {});

            async function storeBatch(jobs) {
                await Promise.all(jobs.map(job => queue.send(QUEUE, job)));
                // Before 3.13, core can't wait for a confirmation.
                await (manager ?? queue).flush?.();
            }

            return jobs =>
                manager && jobs.length === 1
                    ? manager.sendAndConfirm(queue, QUEUE, jobs[0])
                    : storeBatch(jobs);
        },
    };
}

/**
 * `createProducer` resolves with a function that stores an array of jobs, and `startWorker` with
 * one that stops the worker.
 */
const SYSTEMS = {
    core: () => imqueue({ queue: TUNED, safeDelivery: true }),
    defaults: () => imqueue({ manager: {} }),
    ours: () => imqueue({ manager: { atLeastOnce: true, concurrency: inFlight } }),
    tuned: () => imqueue({ manager: {}, queue: TUNED }),
    tunedCore: () => imqueue({ queue: TUNED }),
    bullmq(bullmq = require('./peers/bullmq.js')) {
        return {
            createProducer: () => bullmq.createProducer(port, QUEUE),
            startWorker: handle => bullmq.startWorker(port, QUEUE, inFlight, handle),
        };
    },
    jetstream(nats = require('./peers/nats.js')) {
        return {
            async createProducer() {
                const store = nats.createPublisher(await nats.connect(port));

                return jobs => Promise.all(jobs.map(job => store(QUEUE, job)));
            },
            async startWorker(handle) {
                const connection = await nats.connect(port);
                const consume = await nats.createWorkQueue(connection, QUEUE);

                await consume(inFlight, handle);
                return () => connection.drain();
            },
        };
    },
};

const { createProducer, startWorker } = SYSTEMS[system]();
const createJob = () => ({ padding, sentAt: monotonicNow() });
const waits = [];
let onJob = () => {};
let store;
let stopWorker;

async function work() {
    stopWorker = await startWorker(async ({ sentAt }) => {
        waits.push(monotonicNow() - sentAt);
        onJob();
    });
}

function jobsDone(count) {
    return new Promise(resolve => {
        onJob = () => waits.length >= count && resolve();
        onJob();
    });
}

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

    startWorker: () => work(),

    async stopWorker() {
        await stopWorker();
    },

    /** Starts the worker on `count` stored jobs. Resolves with its rate, from the first job on. */
    async drainBacklog(count) {
        const started = new Promise(resolve => (onJob = resolve));
        const working = work();

        await started;
        const startedAt = monotonicNow();

        await Promise.all([working, jobsDone(count)]);
        waits.length = 0;
        return (1000 * count) / (monotonicNow() - startedAt);
    },

    /** Resolves with the median wait in ms once `count` more jobs have run. */
    async waitForJobs(count) {
        await jobsDone(count);
        return median(waits.splice(0, count));
    },
});
