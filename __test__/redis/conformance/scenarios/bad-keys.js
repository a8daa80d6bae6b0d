'use strict';

// With `atLeastOnce`, a job fails if its key is forbidden or has the wrong type. That must not lose
// the job that it was forwarded from, or affect other queues.

const { times } = require('../../../../harness/helpers.js');
const { onAll, scenario } = require('./helpers.js');
const { codeUnder, spawnRecipe, startRecipe, storeJobs } = require('./recipe-helpers.js');

const FORWARDER = codeUnder('Sending a job');
const JOBS = 200;
const QUEUES = ['Archive', 'Audit', 'Jobs', 'Sender', 'Work'];

/** These retries outlast a scenario, so no job becomes a dead letter before the repair. */
const WORKER = { atLeastOnce: true, concurrency: 50, retryDelays: times(30, () => 1000) };

/** How to cause and repair each of Redis's errors for one queue. */
const FAULTS = {
    NOPERM: {
        cause(world, queue) {
            const patterns = QUEUES.filter(name => name !== queue).map(name => `~imq:${name}*`);

            return onAll(world, 'ACL', 'SETUSER', 'default', 'resetkeys', ...patterns);
        },
        repair: world => onAll(world, 'ACL', 'SETUSER', 'default', 'allkeys'),
    },
    WRONGTYPE: {
        cause: (world, queue) => onAll(world, 'SET', `imq:${queue}`, 'a string'),
        repair: (world, queue) => onAll(world, 'DEL', `imq:${queue}`),
    },
};

const flushError = world => world.manager.flush().catch(error => error);

for (const [reason, { cause, repair }] of Object.entries(FAULTS)) {
    const report = new RegExp(`imq:Audit: ${reason}`);

    exports[`bad keys: with ${reason}, forwarding loses no job in a deploy`] = scenario(
        async world => {
            await storeJobs(world, JOBS);
            await cause(world, 'Archive');
            const worker = spawnRecipe(world, FORWARDER, WORKER);

            await world.expectAtLeast(
                'the handlers fail',
                async () => (await worker.stats()).queues.Jobs?.failed,
                JOBS,
            );
            await worker.terminate();
            await repair(world, 'Archive');
            await world.queue({ name: 'Archive' });
            await startRecipe(world, FORWARDER);
            await world.expectEqual('every job arrives', () => world.lost, 0, 30_000);
        },
        { manager: WORKER },
    );

    exports[`bad keys: with ${reason} and a full broker, forwarding loses no job`] = scenario(
        async (world, full) => {
            const counts = () => world.manager.stats().queues.Jobs;

            await storeJobs(world, JOBS);
            await cause(world, 'Archive');
            // Redis checks permissions first, so this broker has to allow the key to answer `OOM`.
            await full.call('ACL', 'SETUSER', 'default', 'allkeys');
            await full.call('CONFIG', 'SET', 'maxmemory', 1);
            await startRecipe(world, FORWARDER);
            await world.expectMatch(
                'some jobs wait for room',
                () => world.warnings,
                'jobsBlocked',
                30_000,
            );
            const failedBefore = counts().failed;

            await full.call('CONFIG', 'SET', 'maxmemory', 0);
            await cause(world, 'Archive');
            await world.expectAtLeast(
                'they fail on a retry',
                () => counts().failed,
                failedBefore + JOBS,
                30_000,
            );
            await repair(world, 'Archive');
            await world.queue({ name: 'Archive' });
            await world.expectEqual('every job arrives', () => world.lost, 0, 30_000);
        },
        { manager: WORKER },
    );

    exports[`bad keys: ${reason} is reported, and doesn't affect later flushes`] = scenario(
        async world => {
            const queue = await world.queue();
            const errors = [];

            await cause(world, 'Audit');
            await queue.send('Audit', {}, 0, error => errors.push(error));
            world.checkMatch('flush() reports it', await flushError(world), report);
            world.checkMatch('so does the error handler', errors, report);
            world.checkMatch('so does the log', world.warnings, report);
            for (let count = 0; count < 20; count += 1) {
                await world.send(queue);
                await world.resolves('a later flush()', world.manager.flush());
            }
        },
        { manager: WORKER },
    );

    for (const when of ['before', 'during']) {
        exports[`bad keys: ${reason} ${when} a broker's pause doesn't stall a worker`] = scenario(
            async (world, broker) => {
                const queue = await world.queue({ name: 'Archive' });
                const errors = [];
                const sendBadJob = () => queue.send('Audit', {}, 0, error => errors.push(error));

                await startRecipe(world, FORWARDER);
                await world.manager.ready();
                await cause(world, 'Audit');
                if (when === 'before') {
                    await sendBadJob();
                    await flushError(world);
                }
                await broker.call('CLIENT', 'PAUSE', 3000);
                if (when === 'during') {
                    await sendBadJob();
                }
                // Redis answers once the pause is over.
                await broker.call('PING');

                await Promise.all(times(JOBS, () => queue.send('Jobs', world.message())));
                await world.expectEqual('every healthy job is forwarded', () => world.lost, 0);
                world.checkMatch('the bad job has failed', errors, report);
            },
            { manager: WORKER },
        );
    }
}
