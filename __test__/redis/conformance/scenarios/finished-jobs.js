'use strict';

// With only `safeDelivery`, as in @imqueue/job, a job that has finished doesn't run again.

const { keys } = require('./helpers.js');
const { WITH_JOB, pushJobs, startProgram } = require('./program-helpers.js');

/** Counts the jobs that are waiting or leased as received, since a worker would run them. */
async function receiveRemaining(world, broker) {
    for (const key of ['imq-job:Work', ...(await keys(world, 'imq-job:Work:worker:*'))]) {
        for (const packet of await broker.call('LRANGE', key, 0, -1)) {
            world.receive(JSON.parse(packet).message.job);
        }
    }
}

exports["finished jobs: those that outlive their worker's destroy() aren't requeued"] = {
    brokers: 1,
    async run(world, broker) {
        await pushJobs(world, broker, 50);
        const program = startProgram(
            world,
            `${WITH_JOB}
            const [jobWorker, jobPublisher] = [worker(), publisher('Other')];
            const [allRunning, destroyed] = [Promise.withResolvers(), Promise.withResolvers()];
            let running = 0;
            jobWorker.onPop(async ({ number }) => {
                if (++running === 50) allRunning.resolve();
                await destroyed.promise;
                say(number);
            });
            await Promise.all([jobPublisher.start(), jobWorker.start(), allRunning.promise]);
            await jobWorker.destroy();
            destroyed.resolve();`,
            { name: null },
        );

        await world.expectEqual('every job finishes', () => world.lost, 0, 20_000);
        await world.expectEqual('no lease is left', () => keys(world, '*:worker:*'), []);
        program.child.kill('SIGKILL');
        await receiveRemaining(world, broker);
    },
};

/** Other queues in the worker's process, and whether its last job is then acknowledged. */
const NEIGHBORS = {
    'a stopped queue': ['await queue.start(); await queue.stop();', true],
    "another manager's queue": ['await startOther(manager.servers[0].port);', true],
    'a queue on another Redis': ['await startOther(otherPort);', false],
    'a destroyed queue': ['await queue.start(); await queue.destroy();', false],
    'a queue that only subscribes': ["await queue.subscribe('News', () => {});", false],
};

for (const [name, [setUp, isDone]] of Object.entries(NEIGHBORS)) {
    exports[
        `finished jobs: one that outlives destroy() beside ${name} ${isDone ? 'is done' : 'is kept'}`
    ] = {
        brokers: 1,
        control: false,
        async run(world, broker) {
            const other = await world.fleet.add({ announce: false });

            await pushJobs(world, broker, 1);
            const program = startProgram(
                world,
                `${WITH_JOB}
                const [jobWorker, otherPort] = [worker(), ${other.port}];
                const startOther = port => new core.ClusteredRedisQueue('Other', {
                    ...options,
                    clusterManagers: [new manager.constructor({ brokers: ['127.0.0.1:' + port] })],
                }).start();
                await jobWorker.start();
                ${setUp}
                jobWorker.onPop(async () => { await jobWorker.destroy(); say('finished'); });`,
                { name: 'Other' },
            );

            await program.said('finished');
            await world.expectEqual('no lease is left', () => keys(world, '*:worker:*'), []);
            world.checkEqual(
                'jobs left',
                await broker.call('LLEN', 'imq-job:Work'),
                isDone ? 0 : 1,
            );
            world.receive({ number: 1 });
        },
    };
}

exports["finished jobs: those that fail after a SIGTERM hook's destroy() are kept"] = {
    brokers: 1,
    async run(world, broker) {
        await pushJobs(world, broker, 10);
        const program = startProgram(
            world,
            `${WITH_JOB}
            const [jobWorker, destroyed] = [worker(), Promise.withResolvers()];
            let running = 0;
            process.on('SIGTERM', async () => {
                await jobWorker.destroy();
                destroyed.resolve();
                setImmediate(() => process.exit());
            });
            await jobWorker.onPop(async () => {
                if (++running === 10) kill('SIGTERM');
                await destroyed.promise;
                throw new Error('the database is closed');
            }).start();`,
            { name: null },
        );

        await program.ended(0);
        await receiveRemaining(world, broker);
    },
};

exports['finished jobs: five kills of a worker repeat at most two each'] = {
    brokers: 1,
    // With either manager, it's down to luck whether the last acknowledgment beats the kill.
    control: false,
    async run(world, broker) {
        world.allowedDuplicates = 10;
        await pushJobs(world, broker, 250);
        for (let round = 0; round < 5; round += 1) {
            const program = startProgram(
                world,
                `${WITH_JOB}
                let count = 0;
                await worker().onPop(({ number }) => void (++count === 40 ? kill('SIGKILL') : say(number))).start();`,
                { name: null },
            );

            await program.ended('SIGKILL');
        }
        await receiveRemaining(world, broker);
    },
};
