'use strict';

// Jobs and scheduled jobs with `atLeastOnce`, on brokers that restart or fill up.

const { once } = require('node:events');

const { scenario, times } = require('./lease-helpers.js');

const AT_LEAST_ONCE = { manager: { atLeastOnce: true } };
const PERSISTENT = { ...AT_LEAST_ONCE, args: ['--appendonly', 'yes'] };
const HOUR_MS = 3_600_000;

const onAll = (world, ...command) =>
    Promise.all(world.fleet.brokers.map(broker => broker.call(...command)));
const setMaxMemory = (world, bytes) => onAll(world, 'CONFIG', 'SET', 'maxmemory', bytes);
const scheduled = async (world, queue = 'Work') =>
    (await onAll(world, 'ZRANGE', `imq:${queue}:delayed`, 0, -1)).flat();

/** Counts each stored job as received, so that a missing or doubled one fails the scenario. */
async function countScheduled(world) {
    (await scheduled(world)).forEach(packet => world.receive(JSON.parse(packet).message));
}

async function restart(world, broker) {
    await broker.stop();
    await broker.start();
    await world.connected([broker], ':writer');
}

for (const [data, settings] of Object.entries({
    'with their data': PERSISTENT,
    empty: AT_LEAST_ONCE,
})) {
    exports[`jobs: 100 scheduled jobs stay 100 when both brokers come back ${data}`] = scenario(
        async (world, ...brokers) => {
            const sender = await world.queue({ name: 'Sender' });

            await Promise.all(times(100, () => world.send(sender, HOUR_MS)));
            await world.manager.flush();
            for (const broker of brokers) {
                await restart(world, broker);
                await world.expect(
                    'all are stored',
                    async () => (await scheduled(world)).length >= 100,
                );
            }
            await world.destroy(sender);
            await countScheduled(world);
        },
        settings,
    );
}

exports['jobs: a clean restart does not repeat scheduled calls'] = scenario(
    async (world, ...brokers) => {
        const client = await world.client();

        await world.service();
        const calls = times(20, () => world.call(client, 10_000));

        await world.expect(
            'all are stored',
            async () => (await scheduled(world, 'Calculator')).length === 20,
        );
        for (const broker of brokers) {
            await restart(world, broker);
        }
        await Promise.all(calls);
        world.check('none was sent again', world.manager.stats().outbox.redelivered === 0);
    },
    PERSISTENT,
);

for (const ending of [
    'process.exit()',
    'queue.destroy()',
    "process.kill(process.pid, 'SIGTERM')",
]) {
    exports[`jobs: a sender restores the scheduled jobs of a dead broker at ${ending}`] = scenario(
        async (world, broker) => {
            const child = world.process(
                `await queue.start();
            await manager.ready();
            for (const one of messages) await queue.send('Work', one, ${HOUR_MS});
            await manager.flush();
            manager.once('remove', () => ${ending});
            process.send('scheduled');`,
                { ...AT_LEAST_ONCE, messages: times(100, () => world.message()) },
            );

            await once(child, 'message');
            await Promise.all([broker.kill(), once(child, 'exit')]);
            await broker.start();
            await countScheduled(world);
        },
    );
}

for (const flushes of [false, true]) {
    exports[
        `jobs: handlers pass jobs on while all brokers are full${flushes ? ', and await flush()' : ''}`
    ] = scenario(
        async (world, broker) => {
            const worker = world.createQueue().removeAllListeners('message');
            const errors = [];
            let handled = 0;

            await world.queue({ name: 'Next' });
            await world.push(broker, 200);
            await setMaxMemory(world, 1);
            worker.on('message', async job => {
                await worker.send('Next', job);
                await (flushes &&
                    world.manager.flush().catch(error => errors.push(error.errors[0].code)));
                handled += 1;
            });
            await worker.start();
            await world.expect('every handler finishes', () => handled === 200);
            await world.expect('a warning', () => /jobsWait/.test(world.warnings));
            world.check(
                'every flush rejects',
                errors.filter(code => code === 'ERR_OUTCOME_UNKNOWN').length === 200 * flushes,
            );
            await setMaxMemory(world, 0);
            await world.expect('all arrive', () => world.lost === 0);
            await world.manager.flush();
        },
        { manager: { atLeastOnce: true, concurrency: 10 } },
    );
}

exports[
    'jobs: a producer that floods full brokers gets errors, and loses nothing that was accepted'
] = scenario(async world => {
    const queue = await world.queue();
    let error;

    await setMaxMemory(world, 1);
    while (!error && world.sent < 500_000) {
        const job = world.message();

        error = await queue.send('Work', job).then(
            () => undefined,
            reason => (world.receive(job), reason),
        );
    }
    world.check(
        `send() rejects, after ${world.sent} jobs`,
        error?.code === 'ERR_NO_BROKER' && world.sent > 30_000,
    );
    await setMaxMemory(world, 0);
}, AT_LEAST_ONCE);
