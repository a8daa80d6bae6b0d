'use strict';

// `manager.withRetries()` around an @imqueue/job handler.

const { keys, onAll, scenario } = require('./helpers.js');
const { WITH_JOB, pushJobs, startProgram } = require('./program-helpers.js');

/** How each job is pushed, what its runs do (the last one repeats), and how it ends. */
const JOBS = {
    throws: { does: ['throw'], isDead: true, runs: 3 },
    recovers: { does: ['throw', 'throw', null], runs: 3 },
    delayed: { does: ['throw'], isDead: true, push: { delay: 20 }, runs: 3 },
    expired: { does: ['throw'], push: { delay: 20, ttl: 1 }, runs: 1 },
    fresh: { does: ['throw'], isDead: true, push: { ttl: 600_000 }, runs: 3 },
    // Each new copy gets all three attempts.
    recurs: { does: ['throw', 'throw', 0, 'throw', 'throw', 20, null], runs: 7 },
    recursTooLate: { does: [0], push: { delay: 20, ttl: 1 }, runs: 1 },
};

exports['withRetries: a job is retried, rescheduled, dropped or dead-lettered'] = scenario(
    async world => {
        const program = startProgram(
            world,
            `${WITH_JOB}
            const [plans, runs] = [${JSON.stringify(JOBS)}, {}];
            const [jobWorker, jobPublisher] = [worker(), publisher()];
            jobWorker.imq.on('error', () => say('error'));
            await jobWorker.onPop(manager.withRetries(async name => {
                const { does } = plans[name];
                const step = does[Math.min(runs[name] ?? 0, does.length - 1)];
                runs[name] = (runs[name] ?? 0) + 1;
                say(name);
                if (step === 'throw') throw new Error('mail is down');
                return step ?? undefined;
            })).start();
            await jobPublisher.start();
            Object.entries(plans).forEach(([name, { push }]) => jobPublisher.push(name, push));
            process.on('message', () => say('failed:' + manager.stats().queues.Work.failed));`,
            { manager: { atLeastOnce: true, retryDelays: [0, 0] }, name: null },
        );
        const count = name => program.words.filter(word => word === name).length;
        const runs = () => Object.keys(JOBS).map(name => [name, count(name)]);
        const expected = Object.entries(JOBS).map(([name, job]) => [name, job.runs]);
        const dead = async () =>
            (await onAll(world, 'LRANGE', 'imq-job:Work:dead-letters', 0, -1))
                .flat()
                .map(packet => JSON.parse(packet).message.job)
                .sort();
        const unfinished = async () =>
            (await keys(world, 'imq-job:Work*')).filter(key =>
                /(Work|:delayed)$|:worker:/.test(key),
            );

        await world.expectEqual('each job runs', runs, expected, 20_000);
        await world.expectEqual('nothing is left to run', unfinished, []);
        world.checkEqual(
            'the dead letters',
            await dead(),
            Object.keys(JOBS)
                .filter(name => JOBS[name].isDead)
                .sort(),
        );
        program.child.send('stats');
        await program.said('failed:16');
        world.checkEqual('no job ran again', runs(), expected);
        world.checkEqual('each failure is emitted', count('error'), 16);
        world.receive(world.message());
    },
);

const SLOW_RUNS = {
    waits: 'await sleep(700)',
    blocks: 'Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 700)',
};

for (const [name, beSlow] of Object.entries(SLOW_RUNS)) {
    exports[`withRetries: a recurring job that ${name} past handlerTimeout keeps one chain`] =
        scenario(
            async (world, broker) => {
                const program = startProgram(
                    world,
                    `${WITH_JOB}
                    let runs = 0;
                    await worker().onPop(manager.withRetries(async () => {
                        if (++runs <= 2) ${beSlow};
                        say('ended');
                        return 600_000;
                    })).start();`,
                    {
                        manager: { atLeastOnce: true, handlerTimeout: 200, retryDelays: [0, 0] },
                        name: null,
                    },
                );
                const state = async () => ({
                    runs: program.words.length,
                    leases: (await keys(world, '*:worker:*')).length,
                    scheduled: await broker.call('ZCARD', 'imq-job:Work:delayed'),
                });

                await pushJobs(world, broker, 1);
                await world.expectEqual(
                    'only the third run reschedules it',
                    state,
                    { runs: 3, leases: 0, scheduled: 1 },
                    20_000,
                );
                world.checkEqual(
                    'nothing else is waiting',
                    await broker.call('LLEN', 'imq-job:Work'),
                    0,
                );
                world.receive({ number: 1 });
            },
            { brokers: 1 },
        );
}
