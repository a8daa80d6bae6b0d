'use strict';

// With no options, a reset, a kill or a pause must cost no more than it does with core.

const { once } = require('node:events');

const { sum, times } = require('../../../../harness/helpers.js');
const { backlog } = require('./backlog-helpers.js');
const { keys, onAll, scenario, useList } = require('./helpers.js');

const RESETS = 5;

const CALL = { from: 'Caller-1:client', method: 'run' };

/** Each kind of batched read: its queue, its packets, and the settings that allow its batches. */
const BATCHES = {
    calls: ['Work', CALL, { options: { readBatchSize: 64 } }],
    'large calls': ['Work', { ...CALL, text: 'x'.repeat(2000) }, { manager: { concurrency: 100 } }],
    replies: ['Caller-1:client', {}, {}],
    'jobs with concurrency': ['Work', {}, { manager: { concurrency: 100 } }],
};

for (const [kind, [name, fields, { manager, options }]] of Object.entries(BATCHES)) {
    for (const isFull of [false, true]) {
        exports[`resets: a batch of ${kind} survives its connection (full: ${isFull})`] = {
            brokers: 0,
            // Core loses the message that it was reading too, unless it's lucky.
            control: false,
            inFlight: 2 * RESETS,
            manager,
            settleTimeout: 1000,
            async run(world) {
                const { broker, proxy } = await world.remoteBroker();
                const packet = () =>
                    JSON.stringify({
                        from: fields.from,
                        message: { ...fields, ...world.message() },
                    });

                proxy.latency = 20;
                await broker.call('LPUSH', `imq:${name}`, ...times(5000, packet));
                await broker.call('CONFIG', 'SET', 'maxmemory', Number(isFull));
                await world.createQueue(name, options).start();
                for (let count = 1; count <= RESETS; count += 1) {
                    await world.expectBelow('batches flow', () => world.lost, 5000 - 600 * count);
                    proxy.reset('');
                }
                await world.expectEqual('the queue empties', () => backlog(world, name), 0);
                for (const key of await keys(world, '*:batch-copy')) {
                    world.check('what is left expires', (await broker.call('PTTL', key)) !== -1);
                }
            },
        };
    }
}

/** The last is more than a socket's buffers hold, so a job that's only partly written must wait. */
for (const [count, bytes] of [
    [500, 0],
    [1, 20_000_000],
]) {
    for (const atLeastOnce of [false, true]) {
        const jobs = `${count} awaited jobs with ${bytes} bytes of text`;

        exports[`kills: ${jobs} survive their sender (atLeastOnce: ${atLeastOnce})`] = {
            brokers: 1,
            // Core doesn't wait for a full socket.
            control: bytes === 0,
            async run(world) {
                for (let round = 0; round < 4; round += 1) {
                    const child = world.process(
                        `await queue.start();
                        for (const one of messages) await queue.send('Work', { ...one, text: 'x'.repeat(${bytes}) });
                        process.kill(process.pid, 'SIGKILL');`,
                        {
                            kind: world.kind,
                            manager: { atLeastOnce },
                            messages: times(count, () => world.message()),
                        },
                    );

                    world.checkEqual(
                        'the sender is killed',
                        (await once(child, 'exit'))[1],
                        'SIGKILL',
                    );
                }
                await world.queue();
            },
        };
    }
}

exports["send() doesn't wait for a frozen Redis, and jobs that start together share a batch"] =
    scenario(
        async (world, broker) => {
            const queue = await world.queue();
            const burst = () => Promise.all(times(64, () => queue.send('Work', world.message())));

            broker.freeze();
            await world.resolves('send()', burst(), 2000);
            broker.resume();
            await world.manager.flush();
            const before = await world.count(broker);

            for (let round = 0; round < 20; round += 1) {
                await burst();
            }
            await world.manager.flush();
            world.checkBelow(
                '20 bursts take few writes',
                (await world.count(broker)) - before,
                200,
            );
        },
        { brokers: 1 },
    );

exports["pauses: one frozen broker doesn't hold up a sender of large jobs"] = scenario(
    async (world, frozen) => {
        const queue = await world.queue();
        const text = 'x'.repeat(10_000_000);

        frozen.freeze();
        for (let count = 0; count < 4; count += 1) {
            await world.resolves('send()', queue.send('Work', { ...world.message(), text }), 4000);
        }
        frozen.resume();
    },
    // Heartbeats stop with their broker, so keep it in the fleet.
    { manager: { aliveTimeoutCorrection: 60_000 } },
);

exports['pauses: destroy() waits out a pause of 7 s, and loses no job'] = scenario(
    async (world, broker) => {
        await world.queue();
        const sender = await world.queue({ name: 'Sender' });
        // That's more than a broker's window holds, so some of the jobs aren't written yet.
        const send = () => sender.send('Work', { ...world.message(), text: 'x'.repeat(5000) });

        await broker.call('CLIENT', 'PAUSE', 7000);
        times(1000, send);
        await world.destroy(sender, 20_000);
        world.checkEqual('nothing fails', world.manager.stats().failures.messages, 0);
    },
    { brokers: 1 },
);

exports['pauses: no call fails while every broker pauses for 7 s'] = {
    async run(world) {
        await world.service();
        const client = await world.client();

        world.traffic(() => world.call(client));
        await world.flow();
        await onAll(world, 'CLIENT', 'PAUSE', 7000);
        // This waits for the pause to end.
        await onAll(world, 'PING');
        await world.flow();
    },
};

exports['pauses: 120 MB of replies outlast a pause of 9 s'] = scenario(async world => {
    const manager = useList(
        world,
        world.fleet.brokers.map(({ host, port }) => ({ host, port })),
    );
    const client = await world.client();
    const finishers = [];
    const service = world.createService();

    service.echo = message =>
        new Promise(resolve =>
            finishers.push(() => resolve({ ...message, text: 'x'.repeat(200_000) })),
        );
    await service.start();
    times(600, () => client.remoteCall(world.message(), 'echo').then(world.receive));
    await world.expectEqual('every call starts', () => finishers.length, 600);
    await onAll(world, 'CLIENT', 'PAUSE', 9000);
    finishers.forEach(finish => finish());
    await onAll(world, 'PING');
    await world.settle(10_000);
    world.checkEqual('nothing fails', sum(Object.values(manager.stats().failures)), 0);
    await manager.destroy();
});
