'use strict';

// Options that newer versions of core and rpc have added. Our transport reads most of them from the
// queue's options, so those scenarios also run on a core that doesn't know them.

const { once } = require('node:events');

const { sum, times } = require('../../../../harness/helpers.js');
const imqueue = require('../../../../harness/imqueue.js');
const { sleep } = require('../../../../harness/wait.js');
const { startSlowLink } = require('../../../support/slow-link.js');
const { createWorker } = require('./backlog-helpers.js');
const { SAFE, leases, onAll, scenario, useList } = require('./helpers.js');

for (const [mode, manager] of Object.entries({ default: {}, atLeastOnce: { atLeastOnce: true } })) {
    for (const [size, bytes] of Object.entries({ small: 1, large: 30_000 })) {
        exports[`readBatchSize: a backlog of ${size} jobs is read that many at a time (${mode})`] =
            scenario(
                async (world, broker) => {
                    const text = 'x'.repeat(bytes);
                    const packet = () => JSON.stringify({ message: { ...world.message(), text } });
                    const finished = Promise.withResolvers();
                    let last = 0;

                    await broker.call('LPUSH', 'imq:Work', ...times(1000, packet));
                    await createWorker(world, { readBatchSize: 50 }, job => {
                        world.checkEqual('the jobs start in order', job.number, ++last);
                        world.receive(job);
                        return finished.promise;
                    }).start();
                    await world.expectEqual('every job starts', () => world.lost, 0, 30_000);
                    // Each batch takes one script. A loaded machine can cut some short.
                    world.checkAtLeast('the scripts', await world.count(broker, 'eval'), 20);
                    world.checkBelow('the scripts', await world.count(broker, 'eval'), 200);
                    finished.resolve();
                },
                // A batch of large jobs exceeds this limit.
                { brokers: 1, manager: { ...manager, maxMessageBytes: 1_000_000 } },
            );
    }
}

exports['readBatchSize: stopping in a backlog loses and repeats nothing'] = scenario(
    async (world, ...brokers) => {
        const queue = await world.queue({ readBatchSize: 5000 });

        for (let round = 0; round < 5; round += 1) {
            const first = once(queue, 'message');

            await Promise.all([first, ...brokers.map(broker => world.push(broker, 6000))]);
            await queue.stop();
            await queue.start();
        }
    },
);

for (const command of ['WRITE', 'ALL']) {
    exports[`IMQ_WRITE_FLUSH_TIMEOUT: a process ends while its broker pauses ${command}`] =
        scenario(
            async (world, broker) => {
                await world.send(await world.queue());
                await world.expectEqual('the broker works', () => world.lost, 0);
                const child = world.process(
                    `await queue.on('message', () => {}).start();
                await manager.ready();
                await new Promise(resolve => process.once('message', resolve).send('ready'));
                await queue.send('Unread', {});
                const start = performance.now();

                await queue.destroy();
                process.send(performance.now() - start, () => process.disconnect());`,
                    {},
                );
                const exited = once(child, 'exit');

                await once(child, 'message');
                await broker.call('CLIENT', 'PAUSE', 12_000, command);
                const pausedAt = performance.now();

                child.send('paused');
                const [waitedMs] = await once(child, 'message');

                world.checkAbove('destroy() waits', waitedMs, 900);
                world.checkEqual('the exit code', (await exited)[0], 0);
                world.checkBelow(
                    'the exit is during the pause',
                    performance.now() - pausedAt,
                    4900,
                );
                await broker.call('CLIENT', 'UNPAUSE');
            },
            { brokers: 1, env: { IMQ_WRITE_FLUSH_TIMEOUT: '1000' } },
        );
}

exports['IMQ_WRITE_FLUSH_TIMEOUT: destroy() waits out a pause that exceeds sendTimeout'] = scenario(
    async (world, broker) => {
        const queue = await world.queue({ name: 'Sender' });

        await world.manager.ready();
        await broker.call('CLIENT', 'PAUSE', 8000, 'WRITE');
        await world.send(queue);
        await world.destroy(queue, 20_000);
        world.checkEqual('the job is stored', await broker.call('LLEN', 'imq:Work'), 1);
        await world.queue();
    },
    {
        brokers: 1,
        env: { IMQ_WRITE_FLUSH_TIMEOUT: '20000' },
        manager: { routing: { sendTimeout: 1000 } },
    },
);

exports['IMQ_WRITE_FLUSH_TIMEOUT: a destroy() that gives up warns, and flush() rejects'] = scenario(
    async (world, broker) => {
        const queue = await world.queue();

        await world.send(queue);
        await world.expectEqual('the broker works', () => world.lost, 0);
        broker.freeze();
        await Promise.all(times(20, () => queue.send('Unread', {})));
        await world.destroy(queue);
        world.checkMatch('the warning', world.warnings, /20 of Work's.*destroyTimeout/);
        world.checkMatch(
            'flush()',
            await world.manager.flush().catch(String),
            /20 of the messages/,
        );
        broker.resume();
    },
    { brokers: 1, env: { IMQ_WRITE_FLUSH_TIMEOUT: '500' } },
);

exports["IMQ_WRITE_FLUSH_TIMEOUT: destroy() doesn't cut off a distant broker that's confirming"] =
    scenario(
        async (world, broker) => {
            const link = await startSlowLink(broker, { latency: 100 });
            const manager = useList(world, [`127.0.0.1:${link.port}`]);
            const queue = await world.queue({ name: 'Sender' });
            const text = 'x'.repeat(50_000);

            world.defer(link.close);
            await manager.ready();
            // This takes 40 round trips.
            times(1600, () => queue.send('Work', { ...world.message(), text }).catch(() => {}));
            await world.destroy(queue, 60_000);
            world.checkEqual('the jobs are stored', await broker.call('LLEN', 'imq:Work'), 1600);
            await world.queue({ clusterManagers: [world.manager] });
        },
        { brokers: 1, env: { IMQ_WRITE_FLUSH_TIMEOUT: '2000' } },
    );

exports['watcher: false never lists clients, and still recovers an expired lease'] = scenario(
    async (world, broker) => {
        const lease = (id, expiry, message) =>
            broker.call(
                'LPUSH',
                `imq:Work:worker:${id}:pid:1:host:gone:${expiry}`,
                JSON.stringify({ message }),
            );

        await lease('a', Date.now() + 3000, world.message());
        await lease('b', Date.now() + 1e6, {});
        await broker.call('LPUSH', 'imq:Orphan', '{}');
        await world
            .createQueue('Work', { ...SAFE, cleanup: true, watcher: false, watcherCheckDelay: 100 })
            .start();
        await world.expectEqual('the expired lease is requeued', () => world.lost, 0);
        world.checkNoMatch(
            'no client is listed',
            await broker.call('INFO', 'commandstats'),
            /client\|list/,
        );
    },
    { brokers: 1 },
);

// The rest need the real thing.
if (imqueue.coreVersion.localeCompare('3.11', 'en', { numeric: true }) >= 0) {
    for (const watcherPresence of ['clients', 'key']) {
        exports[
            `stock peer: its jobs are requeued once it dies, not when it reconnects (${watcherPresence})`
        ] = scenario(
            async (world, broker) => {
                const options = { ...SAFE, watcherCheckDelay: 3000, watcherPresence };
                const worker = world.process(
                    `await new core.RedisQueue('Work', {
                            ...${JSON.stringify({ ...options, host: broker.host, port: broker.port })},
                            logger: silentLogger,
                        }).on('message', () => new Promise(() => {})).start();`,
                    {},
                );
                const sweeps = () => world.count(broker, 'exists');

                await world.push(broker, 30);
                await world.expectEqual(
                    'it has every job',
                    async () => (await leases(world)).length,
                    30,
                );
                await world.queue(options);
                // A reconnect takes a second, so this makes the worker miss the next sweep.
                for (let round = 0; round < 2; round += 1) {
                    await world.expectAbove('a sweep looks', sweeps, await sweeps());
                    await sleep(2500);
                    for (const id of await world.connections(broker, `:pid:${worker.pid}:`)) {
                        await broker.call('CLIENT', 'KILL', 'ID', id);
                    }
                    await world.connected([broker], `reader:pid:${worker.pid}:`);
                }
                world.checkEqual('no job has been repeated', world.lost, 30);
                worker.kill('SIGKILL');
                await world.expectEqual('its jobs are requeued', () => world.lost, 0, 20_000);
            },
            { brokers: 1 },
        );
    }

    const callsOf = world => world.manager.stats().calls.Calculator;

    exports['withCallTimeout: calls with a longer limit are neither skipped nor timed out'] =
        scenario(
            async world => {
                const client = await world.client({ callTimeout: 100 });

                await world.manager.ready();
                const calls = [30_000, 0].flatMap(limit =>
                    imqueue.rpc.withCallTimeout(limit, () => times(30, () => world.call(client))),
                );

                await client.double(0).catch(() => {});
                await world.service();
                await Promise.all(calls);
                await world.expectEqual(
                    'only the call outside a scope is skipped',
                    () => world.manager.stats().queues.Calculator.skipped,
                    1,
                );
                world.checkEqual('the counts', callsOf(world), {
                    answered: 60,
                    error: 0,
                    failed: 0,
                    timeout: 1,
                });
            },
            { manager: { skipLateCalls: true } },
        );

    exports['withCallTimeout: calls are resent for as long as their callers wait, and no longer'] =
        scenario(
            async (world, broker, other) => {
                const client = await world.client({ callTimeout: 1000 });
                const waiting = async () => sum(await onAll(world, 'LLEN', 'imq:Calculator'));
                const { withCallTimeout } = imqueue.rpc;
                const calls = [];

                await world.manager.ready();
                await world.connected(world.fleet.brokers, 'client:reader');
                for (let count = 0; count < 30; count += 1) {
                    calls.push(withCallTimeout(60_000, () => world.call(client)));
                    await withCallTimeout(50, () => client.double(0)).catch(() => {});
                }
                await world.expectEqual('every call is stored', waiting, 60);
                await world.expectEqual(
                    'the abandoned calls leave the outbox',
                    () => world.manager.stats().outbox.messages,
                    30,
                );
                world.checkAbove('the lost calls', await broker.call('LLEN', 'imq:Calculator'), 0);
                await broker.kill();
                await world.service({ brokers: [other] });
                await Promise.all(calls);
                world.checkEqual('the counts', callsOf(world), {
                    answered: 30,
                    error: 0,
                    failed: 0,
                    timeout: 30,
                });
            },
            { manager: { atLeastOnce: true } },
        );
}
