'use strict';

// One run of the jobs benchmark: one system under one load, on fresh brokers.

const { startFleet } = require('../lib/testing/index.js');
const { CommandProcess } = require('../harness/command-process.js');
const { startDelayProxy } = require('./delay-proxy.js');
const { startNatsServer } = require('./peers/nats.js');
const { repeatIfDisturbed } = require('./steal.js');
const { cpuTime } = require('./usage.js');

/**
 * @typedef {object} Load
 * @property {number} brokers - BullMQ and JetStream always use one
 * @property {number} bytes - the size of a job's JSON
 * @property {number} inFlight - the worker's `concurrency`, or JetStream's prefetch
 * @property {boolean} isTimed - whether to measure single jobs too
 * @property {number} roundTripMs
 */

const WARM_UP_JOBS = 512;
const LIGHT_LOAD_INTERVAL_MS = 5;
const TIMEOUT_MS = 120_000;

/** @type {(system: string, count: number) => Promise<{ brokers: any[], stop: Function }>} */
async function startBrokers(system, count) {
    if (system === 'jetstream') {
        const server = await startNatsServer();

        return { brokers: [server], stop: server.stop };
    }
    return startFleet({ brokers: system === 'bullmq' ? 1 : count });
}

/** @type {(system: string, load: Load, ms: number) => Promise<Record<string, any>>} */
async function measure(system, load, ms) {
    const fleet = await startBrokers(system, load.brokers);
    const [pids, ports] = ['pid', 'port'].map(key => fleet.brokers.map(broker => broker[key]));
    const proxy = load.roundTripMs ? await startDelayProxy(ports, load.roundTripMs) : undefined;
    const settings = { ...load, ports: proxy?.ports ?? ports, system };
    const script = require.resolve('./jobs-process.js');
    const start = () => new CommandProcess(script, settings, { callTimeout: TIMEOUT_MS });
    const [producer, worker] = [start(), start()];
    const countAt = ({ rate }) => Math.ceil((rate * ms) / 1000);

    /** Resolves when the worker has run every job, not when the producer has sent them. */
    async function flood(count) {
        const [startedAt, cpuBefore] = [performance.now(), cpuTime(pids)];

        await Promise.all([producer.call('sendBatches', count), worker.call('waitForJobs', count)]);
        return {
            brokerCpu: (cpuTime(pids) - cpuBefore) / count,
            rate: (1000 * count) / (performance.now() - startedAt),
        };
    }

    async function drainBacklog(count) {
        await worker.call('stopWorker');
        await producer.call('sendBatches', count);
        return worker.call('drainBacklog', count);
    }

    async function waitAtLightLoad() {
        const count = Math.ceil(ms / LIGHT_LOAD_INTERVAL_MS / 2);

        await producer.call('sendSlowly', { count, intervalMs: LIGHT_LOAD_INTERVAL_MS });
        return worker.call('waitForJobs', count);
    }

    async function timeToStore() {
        const count = Math.ceil(ms / 2);
        const storeTime = await producer.call('sendOneByOne', count);

        await worker.call('waitForJobs', count);
        return storeTime;
    }

    try {
        await worker.call('startWorker');
        await producer.call('startProducer');
        // These warm up the JIT, and show how many jobs will take about `ms`.
        const count = countAt(await flood(countAt(await flood(WARM_UP_JOBS))));

        return await repeatIfDisturbed(async () => ({
            ...(await flood(count)),
            wait: load.isTimed ? await waitAtLightLoad() : undefined,
            // Core can't tell whether a job has been stored.
            storeTime: load.isTimed && !/core/i.test(system) ? await timeToStore() : undefined,
            backlogRate: await drainBacklog(count),
        }));
    } finally {
        await Promise.all([producer.kill(), worker.kill(), proxy?.stop(), fleet.stop()]);
    }
}

exports.measure = measure;
