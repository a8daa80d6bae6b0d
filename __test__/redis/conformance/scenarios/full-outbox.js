'use strict';

// With `atLeastOnce`, a full outbox refuses new jobs, and keeps those whose `send()` has resolved.

const { times } = require('../../../../harness/helpers.js');
const { deadLetters, scenario, setMaxMemory } = require('./helpers.js');

const LIMIT = 100_000;
const HOUR_MS = 3_600_000;

/** A job with this padding counts as just under 5,000 bytes, so `CAPACITY` of them fit. */
const PADDING = 'x'.repeat(4000);
const CAPACITY = 20;

const SMALL_OUTBOX = { atLeastOnce: true, maxOutboxBytes: LIMIT };
const IMPATIENT = { ...SMALL_OUTBOX, routing: { sendTimeout: 2000, writeTimeout: 1500 } };

const onEach = (world, method) => Promise.all(world.fleet.brokers.map(broker => broker[method]()));
const outbox = world => world.manager.stats().outbox;

/** Each outage's start and end, and the code that it fails a job with. */
const OUTAGES = {
    'refuse connections': {
        async begin(world) {
            await onEach(world, 'kill');
            await world.expect('the outage is noticed', () => !world.manager.isReady);
        },
        code: 'ERR_NO_BROKER',
        end: world => onEach(world, 'start'),
    },
    hang: {
        begin: world => onEach(world, 'freeze'),
        code: 'ERR_OUTCOME_UNKNOWN',
        end: world => onEach(world, 'resume'),
    },
    'are full': {
        begin: world => setMaxMemory(world, 1),
        code: 'ERR_NO_BROKER',
        end: world => setMaxMemory(world, 0),
    },
};

/** Sends jobs in one turn, and resolves with the errors. A refused job doesn't count as lost. */
async function sendAll(world, queue, count, padding = PADDING) {
    const errors = [];

    await Promise.all(
        times(count, () => {
            const job = { ...world.message(), padding };

            return queue.send('Work', job).catch(error => (errors.push(error), world.receive(job)));
        }),
    );
    return errors;
}

/** Fills the outbox with copies of jobs that don't come due during the scenario. */
async function fillWithScheduledJobs(world, queue) {
    await Promise.all(times(200, () => queue.send('Later', {}, HOUR_MS)));
    await world.manager.flush();
    world.checkAbove('scheduled jobs fill the outbox', outbox(world).bytes, LIMIT - 1000);
}

for (const [name, { begin, code, end }] of Object.entries(OUTAGES)) {
    exports[`full outbox: new jobs are refused while brokers ${name}, and accepted afterward`] =
        scenario(
            async world => {
                const queue = await world.queue();

                await begin(world);
                const errors = await sendAll(world, queue, CAPACITY + 30);

                world.checkEqual(
                    'the jobs that lack room are refused',
                    errors.map(error => error.code),
                    times(30, () => code),
                );
                world.checkMatch('the error says why', errors[0], /outbox is full.*maxOutboxBytes/);
                world.checkMatch('the log says so', world.warnings, '[jobsRefused]');
                world.checkEqual('the refusals are counted', outbox(world).refused, 30);
                world.checkEqual('the others are kept', outbox(world).messages, CAPACITY);

                await end(world);
                await world.expectEqual('the kept jobs run', () => world.lost, 0, 20_000);
                await world.expectEqual('the outbox empties', () => outbox(world).bytes, 0);
                world.checkEqual('new jobs are accepted', await sendAll(world, queue, 100), []);
                // A hung broker still runs the writes that it didn't confirm.
                world.allowedDuplicates = name === 'hang' ? 30 + outbox(world).redelivered : 0;
            },
            { manager: IMPATIENT },
        );
}

exports['full outbox: one broker that hangs and crashes costs no job, large or small'] = scenario(
    async (world, broker) => {
        const queue = await world.queue();

        await fillWithScheduledJobs(world, queue);
        broker.freeze();
        const sent = Promise.all([
            sendAll(world, queue, 20, 'x'.repeat(200_000)),
            sendAll(world, queue, 200),
        ]);

        await world.expectBelow('the other broker delivers', () => world.lost, 220);
        await broker.kill();
        world.checkEqual('no job is refused', await sent, [[], []]);
        await world.expectEqual('every job runs', () => world.lost, 0);
        await broker.start();
    },
    { manager: SMALL_OUTBOX },
);

exports['full outbox: healthy brokers take bursts and jobs that are larger than the outbox'] =
    scenario(
        async world => {
            const queue = await world.queue();
            const refused = async (...jobs) => (await sendAll(world, queue, ...jobs)).map(String);

            await fillWithScheduledJobs(world, queue);
            world.checkEqual('tiny jobs are accepted', await refused(10_000, ''), []);
            world.checkEqual('a burst is accepted', await refused(1000), []);
            world.checkEqual('large jobs are accepted', await refused(5, 'x'.repeat(2e6)), []);
            await world.expectEqual('every job runs', () => world.lost, 0, 30_000);
            // On a busy machine, a broker can lag for long enough that its writes are resent.
            world.allowedDuplicates = outbox(world).redelivered;
        },
        { manager: SMALL_OUTBOX },
    );

exports['full outbox: a flood uses at most twice the limit, and clear() makes room'] = scenario(
    async world => {
        const queue = await world.queue();

        await fillWithScheduledJobs(world, queue);
        const copies = outbox(world);

        await setMaxMemory(world, 1);
        await Promise.allSettled(times(20_000, () => queue.send('Work', {})));
        world.checkAbove('jobs have their own allowance', outbox(world).bytes, 2 * LIMIT - 2000);
        world.checkAtMost('the outbox stays within bounds', outbox(world).bytes, 2 * LIMIT);
        world.checkEqual('no copy is evicted', outbox(world).evicted, copies.evicted);

        await queue.clear();
        world.checkEqual('clear() gives the room back', outbox(world).bytes, copies.bytes);
        world.checkEqual('new jobs are accepted', await sendAll(world, queue, CAPACITY), []);
        await setMaxMemory(world, 0);
    },
    { manager: SMALL_OUTBOX },
);

exports['full outbox: handlers can still reschedule, and a refused forward keeps the original'] =
    scenario(
        async (world, broker) => {
            const worker = world.createQueue('Jobs').removeAllListeners('message');
            const queue = await world.queue();
            const job = JSON.stringify({ from: 'Other', id: 'id', message: { padding: PADDING } });

            await broker.call('LPUSH', 'imq:Jobs', job);
            await setMaxMemory(world, 1);
            await sendAll(world, queue, CAPACITY);
            worker.on('message', message =>
                message.isRescheduled
                    ? worker.send('Archive', message)
                    : worker.send('Jobs', Object.assign(message, { isRescheduled: true })),
            );
            await worker.start();
            await world.expectMatch(
                'the rescheduled job is kept as a dead letter',
                () => deadLetters(world, 'Jobs'),
                'isRescheduled',
            );
            world.checkEqual('only the forward is refused', outbox(world).refused, 1);
            await setMaxMemory(world, 0);
        },
        { manager: { ...SMALL_OUTBOX, retryDelays: [] } },
    );
