'use strict';

// Messages that have left Redis without a lease still run once, whatever interrupts their read.

const { readInfo } = require('../../../../harness/info.js');
const { block, sleep } = require('../../../../harness/wait.js');
const { backlog } = require('./backlog-helpers.js');
const { MB } = require('./helpers.js');

/** The settings that allow batches without leases. */
const BATCHED = {
    readBatchSize: { options: { readBatchSize: 64 } },
    concurrency: { manager: { concurrency: 64 } },
};

/**
 * Starts a worker with a manager of its own, since core's ends with its last queue. The control
 * gets no `options`: what we must match is core reading one message at a time.
 */
function startWorker(world, options) {
    const manager = world.createManager();

    world.defer(() => manager.destroy());
    return world.queue({ ...(!world.isControl && options), clusterManagers: [manager] });
}

/** Resolves with what `action` returns, having called it from the handler of a job in mid-batch. */
function inMidBacklog(queue, action) {
    return new Promise(resolve => {
        queue.on('message', ({ number }) => number === 500 && resolve(action()));
    });
}

for (const [setting, { manager, options }] of Object.entries(BATCHED)) {
    exports[`stalled reads: a reader that stops during a stall restores its batch (${setting})`] = {
        brokers: 1,
        // A batch's first message has no copy, and neither has the second in a batch of two.
        inFlight: 2,
        manager,
        settleTimeout: 1000,
        async run(world, broker) {
            const queue = await startWorker(world, options);
            const frozen = inMidBacklog(queue, () => broker.freeze());

            await world.push(broker, 2000);
            await frozen;
            // The reader finishes its batch and asks for the next one, which the broker only takes
            // off the queue after the stall.
            await Promise.all([
                sleep(500).then(() => world.destroy(queue, 30_000)),
                sleep(7000).then(() => broker.resume()),
            ]);
            world.checkAbove('the reader left a backlog', await backlog(world), 0);
            await startWorker(world, options);
            await world.expectEqual('the queue empties', () => backlog(world), 0);
        },
    };
}

/** What makes a reader give back the rest of a batch. */
const REQUEUES = {
    'destroy()': (world, queue) => world.destroy(queue),
    'a slow handler': () => block(500),
};

for (const [cause, interrupt] of Object.entries(REQUEUES)) {
    for (const [moment, isDelivered] of [
        ['before', false],
        ['after', true],
    ]) {
        exports[`requeues: one for ${cause} survives a reset ${moment} Redis runs it`] = {
            brokers: 0,
            async run(world) {
                const { broker, proxy } = await world.remoteBroker();
                const { options } = BATCHED.readBatchSize;
                const queue = await startWorker(world, options);
                let isBroken = false;
                const interrupted = inMidBacklog(queue, () => {
                    // Only a requeue sends packets through the proxy.
                    proxy.breakOn('"from":"Other"', { isDelivered }).then(() => (isBroken = true));
                    return interrupt(world, queue);
                });

                await world.push(broker, 1000);
                await interrupted;
                // Core never requeues.
                await world.expect('the requeue is reset', () => isBroken || world.isControl);
                await startWorker(world, options);
                await world.expectEqual('the queue empties', () => backlog(world), 0);
            },
        };
    }
}

exports['stalled reads: a huge job is read once, although idle workers take long to convert it'] = {
    brokers: 1,
    async run(world, broker) {
        // Text that isn't ASCII converts slowly, so this takes as long as a much larger job.
        const bytes = 40 * MB;
        const push = `return redis.call('LPUSH', KEYS[1],
            '{"from":"Other","id":"huge","message":{"number":' .. ARGV[1] .. ',"text":"' ..
            string.rep(string.rep('é€', 200), ${bytes / 1000}) .. '"}}')`;
        const sender = await world.queue({ name: 'Sender' });
        const huge = world.message();
        let hasRun = false;

        for (let count = 0; count < 3; count += 1) {
            const worker = await startWorker(world);

            worker.on('message', ({ number }) => (hasRun ||= number === huge.number));
        }
        world.traffic(() => world.send(sender));
        await world.flow();
        await broker.call('EVAL', push, 1, 'imq:Work', huge.number);
        await world.expect('the job runs', () => hasRun, 20_000);
        const sentBytes = await readInfo(broker, 'total_net_output_bytes');

        world.checkEqual('it is read once', Math.round(sentBytes / bytes), 1);
    },
};
