'use strict';

// The `concurrency` option and `flush()`.

const { sum, times } = require('../../../../harness/helpers.js');
const { sleep } = require('../../../../harness/wait.js');
const { scenario } = require('./helpers.js');

const lengths = brokers => Promise.all(brokers.map(broker => broker.call('LLEN', 'imq:Work')));

for (const [concurrency, safeDelivery] of [
    [1, false],
    [2, true],
    [20, false],
]) {
    exports[
        `concurrency ${concurrency}: the backlog waits in Redis (safeDelivery: ${safeDelivery})`
    ] = scenario(
        async (world, ...brokers) => {
            const queue = world.createQueue('Work', { safeDelivery });
            const finishers = [];
            const isSaturated = async () =>
                finishers.length === concurrency && sum(await lengths(brokers)) === world.lost;

            await Promise.all(brokers.map(broker => world.push(broker, 100)));
            await queue
                .on('message', () => new Promise(resolve => finishers.push(resolve)))
                .start();
            for (let finished = 0; finished < 90; finished += 1) {
                // A slow pop can hold its message for 2 s (`SLOW_BROKER_GRACE`) before
                // requeuing it.
                await world.expect(
                    'all slots are busy, and the rest wait in Redis',
                    isSaturated,
                    4000,
                );
                if (finished === 45) {
                    await queue.stop();
                    await queue.start();
                }
                finishers.shift()();
            }
            const left = await lengths(brokers);

            world.checkAtMost(`no broker is starved: ${left}`, Math.max(...left), 85);
            queue.removeAllListeners('message').on('message', world.receive);
            finishers.forEach(finish => finish());
        },
        { brokers: 3, manager: { concurrency } },
    );
}

exports["concurrency: a slow broker gets its turn, and a frozen one doesn't hold a slot"] =
    scenario(
        async (world, fast, frozen) => {
            const { broker: slow, proxy } = await world.remoteBroker();
            const queue = await world.queue();
            let running = 0;

            queue.on('message', async () => {
                world.checkEqual('one handler runs at a time', ++running, 1);
                await sleep(10);
                running -= 1;
            });
            proxy.latency = 100;
            await Promise.all([world.push(fast, 300), world.push(frozen, 30), world.push(slow, 5)]);
            await world.expectBelow(
                'the broker is read before it freezes',
                async () => (await lengths([frozen]))[0],
                28,
            );
            frozen.freeze();
            await world.expectEqual('the slow broker empties', () => lengths([slow]), [0]);
            world.checkAbove('the fast broker still has a backlog', (await lengths([fast]))[0], 0);
            await world.expectEqual('the fast broker empties', () => lengths([fast]), [0]);
            frozen.resume();
        },
        { manager: { concurrency: 1 } },
    );

exports["concurrency: a reader reconnects while it's waiting for a slot"] = scenario(
    async (world, broker) => {
        const queue = await world.queue();
        let finish;

        queue.prependOnceListener('message', () => new Promise(resolve => (finish = resolve)));
        await world.push(broker, 5);
        await world.expect('the first handler starts', () => finish);
        for (let round = 0; round < 2; round += 1) {
            await broker.call(
                'CLIENT',
                'KILL',
                'ID',
                ...(await world.connections(broker, 'reader')),
            );
            await world.expectMatch(
                'the reader reconnects',
                () => broker.call('CLIENT', 'LIST'),
                /:reader:.* cmd=brpop/,
            );
            await world.expectEqual('the rest wait in Redis', () => lengths([broker]), [4]);
        }
        finish();
    },
    { brokers: 1, manager: { concurrency: 1 } },
);

exports["concurrency: the limit doesn't apply to replies"] = scenario(
    async world => {
        const client = await world.queue({ name: 'Caller-0:client' });

        client.on('message', () => new Promise(() => {}));
        times(20, () => client.send('Caller-0:client', world.message()));
    },
    { manager: { concurrency: 1 } },
);

exports['flush() only waits for messages sent before it'] = scenario(
    async world => {
        const { broker, proxy } = await world.remoteBroker();
        const sender = await world.queue({ brokers: [broker], name: 'Sender' });
        let isFlushed = false;

        proxy.partition();
        times(100, () => world.send(sender));
        const flushed = world.manager.flush().then(() => (isFlushed = true));

        world.traffic(() => world.send(sender));
        await world.flow();
        world.check("flush() waits for the broker's confirmation", !isFlushed);
        proxy.latency = 50;
        proxy.heal();
        await world.resolves('flush()', flushed);
        world.checkAtLeast('the earlier messages are stored', (await lengths([broker]))[0], 100);
        await world.queue({ brokers: [broker] });
    },
    { brokers: 0 },
);

exports['flush() rejects with every failure since the previous flush'] = scenario(
    async (world, broker) => {
        const queue = await world.queue();
        const flush = () => world.manager.flush().catch(error => error);

        await broker.call('SET', 'imq:Broken', '');
        await new Promise(onError => queue.send('Broken', {}, 0, onError));
        times(2, () => queue.send('Broken', {}));
        const errors = await Promise.all([flush(), flush()]);

        for (const { errors: [first] = [], message } of errors.map(one => one ?? {})) {
            world.checkMatch(
                'all three failures are reported',
                message,
                /^3 of the messages failed.*WRONGTYPE/,
            );
            world.checkEqual('the failures keep their codes', first?.code, 'ERR_NO_BROKER');
        }
        await world.resolves('the next flush()', world.manager.flush());
        await queue.send('Broken', {});
        await world.destroy(queue);
        await world.send(await world.queue());
        world.checkMatch(
            "a destroyed queue's failure is reported too",
            (await flush())?.message,
            /^1 of the/,
        );
    },
    { brokers: 1 },
);
