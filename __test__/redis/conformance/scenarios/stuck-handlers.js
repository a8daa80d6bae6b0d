'use strict';

// Handlers that hang or block, and the limits that apply to them.

const { times } = require('../../../../harness/helpers.js');
const { SAFE, leases, scenario } = require('./helpers.js');

for (const safeDelivery of [false, true]) {
    exports[
        `the rest of a batch goes to another worker if the event loop hangs (safeDelivery: ${safeDelivery})`
    ] = scenario(
        async (world, broker) => {
            await world.push(broker, 1000);
            // Like rpc, start the work in a microtask.
            const child = world.process(
                `queue.on('message', async ({ number }) => {
                    await 0;
                    require('node:fs').writeSync(1, number + ' ');
                    if (number === 300) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
                });
                await queue.start();`,
                { name: 'Work', options: { safeDelivery } },
            );
            let output = '';

            child.stdout.on('data', text => (output += text));
            await world.expect('the worker hangs on message 300', () => output.endsWith(' 300 '));
            output
                .trim()
                .split(' ')
                .forEach(number => world.receive({ number: Number(number) }));
            await world.queue({ safeDelivery });
            await world.expect(
                'the other messages are handled within 5 s',
                () => world.lost === 0,
                5000,
            );
        },
        { brokers: 1 },
    );
}

exports['handlerTimeout: a hung handler loses its slot and its lease'] = scenario(
    async (world, broker) => {
        const queue = world.createQueue('Work', SAFE).removeAllListeners('message');
        const stats = () => world.manager.stats().queues.Work;
        let replyLate;

        queue.on('message', (message, to) =>
            replyLate
                ? world.receive(message)
                : new Promise(
                      resolve => (replyLate = () => resolve(queue.send('Caller-0:client', { to }))),
                  ),
        );
        await world.push(broker, 3);
        await queue.start();
        await world.expect(
            'stats() shows the hung handler',
            () => stats().running === 1 && stats().oldestRunningMs > 300,
        );
        world.checkEqual('the other messages wait for the slot', world.lost, 3);
        await world.expect('the message is retried, and the others run', () => world.lost === 0);
        await world.expectEqual('no lease is left', () => leases(world), []);
        world.checkEqual('stats() counts the timeout', stats().timeouts, 1);
        world.checkEqual('stats() counts the retry', stats().retries, 1);
        world.checkEqual('no handler counts as running', stats().running, 0);
        world.checkMatch(
            'the timeout is logged',
            world.warnings,
            /1 handler for imq:Work ran longer than "handlerTimeout" \(1500 ms\)/,
        );
        replyLate();
        await world.expect('the late reply is still sent', () =>
            broker.call('LLEN', 'imq:Caller-0:client'),
        );
        await world.destroy(queue);
        world.checkEqual('the stats outlive the queue', stats().timeouts, 1);
    },
    { brokers: 1, manager: { concurrency: 1, handlerTimeout: 1500 } },
);

exports['handlerTimeout: slots are freed even without safeDelivery'] = scenario(
    async (world, broker) => {
        const queue = await world.queue();

        queue.on('message', () => new Promise(() => {}));
        await world.push(broker, 6);
        await world.expectEqual(
            'every handler times out',
            () => world.manager.stats().queues.Work.timeouts,
            6,
        );
    },
    { brokers: 1, manager: { concurrency: 2, handlerTimeout: 200 } },
);

for (const name of ['client', 'mail:client']) {
    exports[`a queue named "${name}" isn't treated as a reply queue`] = scenario(
        async (world, broker) => {
            const queue = await world.queue({ name, ...SAFE });
            const finishers = [];

            queue.on('message', () => new Promise(resolve => finishers.push(resolve)));
            times(3, () => queue.send(name, world.message()));
            await world.expectEqual(
                'the concurrency limit applies',
                async () => ({
                    running: finishers.length,
                    waiting: await broker.call('LLEN', `imq:${name}`),
                }),
                { running: 2, waiting: 1 },
            );
            world.check(
                'the consumer writes heartbeats',
                await broker.call('EXISTS', `imq:${name}:lease-heartbeats`),
            );
            finishers.shift()();
            await world.expectEqual(
                'the third message takes the free slot',
                () => finishers.length,
                2,
            );
            finishers.forEach(finish => finish());

            await broker.kill();
            await world.expect('the manager becomes unready', () => !world.manager.isReady);
            const error = await queue.send(name, {}).catch(reason => reason);

            world.checkEqual('send() rejects', error.code, 'ERR_NO_BROKER');
        },
        { brokers: 1, manager: { concurrency: 2, routing: { sendTimeout: 300 } } },
    );
}
