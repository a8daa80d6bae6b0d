'use strict';

// Tests the recipes in docs/jobs.md and docs/retries.md, as printed.

const { mkdirSync } = require('node:fs');
const { join } = require('node:path');

const { times } = require('../../../../harness/helpers.js');
const { readInfo } = require('../../../../harness/info.js');
const {
    deadLetters,
    keys,
    leases,
    onAll,
    scenario,
    scheduled,
    setMaxMemory,
} = require('./helpers.js');
const { codeUnder, run, spawnRecipe, startRecipe, storeJobs } = require('./recipe-helpers.js');

const QUICK_RETRIES = { manager: { atLeastOnce: true, concurrency: 10, retryDelays: [0, 0] } };

exports['job recipes: a failing job reaches the error tracker, and then the dead letter handler'] =
    scenario(async world => {
        const [mailIsDown, dbIsDown] = [new Error('mail is down'), new Error('the db is down')];
        const [tracked, marked, coreWarnings] = [[], [], []];
        const code = ['A worker', 'Why a job failed', 'Working with dead letters']
            .map(codeUnder)
            .join('');

        world.options.logger = { ...world.options.logger, warn: line => coreWarnings.push(line) };
        await run(world, code, {
            RustUDPClusterManager: function (options) {
                return world.createManager(options);
            },
            Sentry: { captureException: error => tracked.push(error) },
            db: { markFailed: (...args) => (marked.push(args), Promise.reject(dbIsDown)) },
            sendMail: () => new Promise((_, reject) => setImmediate(reject, mailIsDown)),
        });
        await world.expectEqual(
            'the job is kept if that handler fails too',
            async () => (await deadLetters(world, 'Jobs:dead-letters')).length,
            1,
        );
        const { id, message } = JSON.parse(await deadLetters(world, 'Jobs:dead-letters'));

        world.checkEqual(
            'the tracker gets each error',
            tracked,
            times(3, () => mailIsDown),
        );
        world.checkEqual(
            'the handler is retried',
            marked,
            times(3, () => [message, id]),
        );
        world.checkEqual('core has no reason to warn', coreWarnings, []);
        world.receive(world.message());
    }, QUICK_RETRIES);

exports['job recipes: a worker survives a job that its full outbox refuses'] = scenario(
    async world => {
        const logged = [];
        const code = codeUnder('A worker');
        const other = await world.queue();
        const { manager } = world;
        const ready = manager.ready.bind(manager);

        // The brokers and the outbox fill up between the recipe's `ready()` and its first job.
        manager.ready = async () => {
            await ready();
            await setMaxMemory(world, 1);
            await world.send(other);
        };
        await run(world, code, {
            RustUDPClusterManager: function () {
                return manager;
            },
            console: { error: (...args) => logged.push(args.join(' ')) },
        });
        world.checkMatch('the failure is caught', logged, 'the outbox is full');
        await setMaxMemory(world, 0);
    },
    { manager: { atLeastOnce: true, maxOutboxBytes: 1024 } },
);

/** Stores a backlog, lowers each broker's memory limit to less than that, and reads `Archive`. */
async function fillWithBacklog(world) {
    await storeJobs(world, 1500, 'x'.repeat(5000));
    for (const broker of world.fleet.brokers) {
        const used = await readInfo(broker, 'used_memory');

        await broker.call('CONFIG', 'SET', 'maxmemory', used - 500_000);
    }
    await world.queue({ name: 'Archive' });
}

exports['job recipes: forwarding waits for room if its backlog has filled every broker'] = scenario(
    async world => {
        await fillWithBacklog(world);
        await startRecipe(world, codeUnder('Sending a job'));
        await world.expectMatch('the brokers are full', () => world.warnings, 'jobsBlocked');
        await world.expectEqual(
            'the handlers wait',
            () => world.manager.stats().queues.Jobs.running,
            QUICK_RETRIES.manager.concurrency,
        );
        await setMaxMemory(world, 0);
        await world.expectEqual('every job is archived', () => world.lost, 0, 60_000);
        world.checkEqual('none fails', world.manager.stats().queues.Jobs.failed, 0);
    },
    { ...QUICK_RETRIES, brokers: 3 },
);

exports['job recipes: a plain send() works off a backlog that has filled every broker'] = scenario(
    async world => {
        await fillWithBacklog(world);
        await startRecipe(world, "queue.on('message', job => queue.send('Archive', job));");
        await world.expectEqual('every job is archived', () => world.lost, 0, 60_000);
        world.checkMatch('the brokers were full', world.warnings, 'jobsBlocked');
        world.checkEqual('none fails', world.manager.stats().queues.Jobs.failed, 0);
    },
    { ...QUICK_RETRIES, brokers: 3 },
);

exports['job recipes: forwarding loses no job in a deploy on full brokers'] = scenario(
    async world => {
        const code = codeUnder('Sending a job');
        const { concurrency } = QUICK_RETRIES.manager;
        const expectStall = async worker => {
            const refusals = async () => Object.values((await worker.stats()).brokers)[0]?.refused;

            await world.expectAbove('the worker keeps retrying', refusals, 3 * concurrency);
            const { handled, running } = (await worker.stats()).queues.Jobs;

            world.checkEqual('its handlers wait', [handled, running], [0, concurrency]);
        };

        await storeJobs(world, 200);
        await setMaxMemory(world, 1);
        const oldWorker = spawnRecipe(world, code, QUICK_RETRIES.manager);

        await expectStall(oldWorker);
        await oldWorker.terminate();
        await expectStall(spawnRecipe(world, code, QUICK_RETRIES.manager));
        await setMaxMemory(world, 0);
        await world.queue({ name: 'Archive' });
        await world.expectEqual('every job is archived', () => world.lost, 0, 30_000);
    },
    QUICK_RETRIES,
);

exports["job recipes: large jobs that can't be forwarded to full brokers are kept"] = scenario(
    async world => {
        const sender = await world.queue({ name: 'Sender' });
        const padding = 'x'.repeat(150_000);

        // The small jobs' handlers wait for room, and the large jobs' failures must not affect them.
        await Promise.all(
            times(40, index => sender.send('Jobs', index % 2 ? { padding } : world.message())),
        );
        await world.manager.flush();
        await setMaxMemory(world, 1);
        await startRecipe(world, codeUnder('Sending a job'));
        await world.expectEqual(
            'only the large ones become dead letters',
            async () => (await deadLetters(world, 'Jobs')).map(packet => packet.includes(padding)),
            times(20, () => true),
            30_000,
        );
        await setMaxMemory(world, 0);
        await world.queue({ name: 'Archive' });
    },
    // Leave some slots free while the 20 small jobs wait.
    { manager: { ...QUICK_RETRIES.manager, concurrency: 30 } },
);

exports[
    'job recipes: a recurring job keeps one chain through duplicates, errors and full brokers'
] = scenario(
    async world => {
        const sender = await world.queue({ name: 'Sender' });
        const recorded = [];
        let queries = 0;
        const query = result =>
            ++queries % 5 === 0 ? Promise.reject(new Error('no db')) : result();

        await Promise.all(times(2, () => sender.send('Jobs', { run: 1 })));
        await world.manager.flush();
        await setMaxMemory(world, 1);
        const queue = await startRecipe(world, codeUnder('Recurring jobs'), {
            DAY: 200,
            buildReport: () => Promise.reject(new Error('no report')),
            console: { error() {} },
            db: {
                getLastRun: () => query(() => recorded.at(-1) ?? 0),
                setLastRun: number => query(() => recorded.push(number)),
            },
        });

        await world.expectAbove('the chain continues', () => recorded.at(-1), 8, 30_000);
        await queue.stop();
        await world.expectEqual('no lease is left', () => leases(world), []);
        // Count both keys at once, since the next run moves from one to the other when it's due.
        const script = "return redis.call('LLEN', KEYS[1]) + redis.call('ZCARD', KEYS[2])";
        const [first, second] = await onAll(
            world,
            'EVAL',
            script,
            2,
            'imq:Jobs',
            'imq:Jobs:delayed',
        );

        world.checkEqual('one run is left', first + second, 1);
        world.checkEqual('nothing is dead', await keys(world, '*:dead-letters'), []);
        world.receive(world.message());
    },
    // A limit of 1 stands in for the database lock.
    { manager: { ...QUICK_RETRIES.manager, concurrency: 1 } },
);

/** Makes a snapshot fail, so that the broker refuses writes until snapshots are turned off. */
async function breakSaving(world, broker) {
    const [, directory] = await broker.call('CONFIG', 'GET', 'dir');

    mkdirSync(join(directory, 'dump.rdb'));
    await broker.call('CONFIG', 'SET', 'save', '3600 1');
    await broker.call('BGSAVE');
    await world.expect('the broker refuses writes', () =>
        broker.call('DEL', 'nothing').catch(error => error.message.startsWith('MISCONF')),
    );
}

exports["job recipes: a recurring job survives a deploy while its broker can't save"] = scenario(
    async (world, broker) => {
        let lastRun = 0;
        const db = { getLastRun: () => lastRun, setLastRun: number => (lastRun = number) };
        const startWorker = buildReport =>
            startRecipe(world, codeUnder('Recurring jobs'), { DAY: 200, buildReport, db });
        const oldWorker = await startWorker(() => breakSaving(world, broker));

        await oldWorker.send('Jobs', { run: 1 });
        // Reads and leases also log MISCONF, and can do so before the handler has sent anything.
        await world.expectMatch('the next run is refused', () => world.warnings, 'jobsBlocked');
        await world.destroy(oldWorker);
        world.checkEqual("the first run isn't recorded", lastRun, 0);
        await broker.call('CONFIG', 'SET', 'save', '');
        world.checkEqual('the next run was never stored', await scheduled(world, 'Jobs'), []);

        await startWorker(async () => {});
        await world.expectAbove('the chain continues', () => lastRun, 2, 30_000);
        world.receive(world.message());
    },
    { ...QUICK_RETRIES, brokers: 1 },
);
