'use strict';

// Our queues share their brokers with a stock queue, as they would during a migration.

const LEASES = { safeDelivery: true, safeDeliveryTtl: 60_000 };
const CREDENTIALS = { password: 'secret', username: 'app' };

const SETUPS = {
    plain: {},
    gzip: { options: { useGzip: true } },
    safeDelivery: { options: LEASES },
    'a custom prefix': { options: { prefix: 'shop:eu' } },
    'an ACL user': {
        args: ['--user', 'app', 'on', '>secret', '~imq:*', '&*', '+@all'],
        options: CREDENTIALS,
        prepare: broker => broker.call('ACL', 'SETUSER', 'default', '-@write', '-@pubsub'),
    },
};

for (const [name, { args, options, prepare }] of Object.entries(SETUPS)) {
    exports[`stock peer: messages, delays and events work in both directions (${name})`] = {
        args,
        control: false,
        settleTimeout: 7000,
        async run(world, ...brokers) {
            await Promise.all(brokers.map(broker => prepare?.(broker)));
            const ours = await world.queue({ ...options, name: 'Ours' });
            const stock = await world.stockQueue('Stock', options);

            for (const [sender, receiver] of [
                [ours, stock],
                [stock, ours],
            ]) {
                receiver.on('message', ({ sentAt, text, delay }, id, from) => {
                    world.checkEqual('the text is intact', text, 'ü€😀');
                    world.checkEqual('the ID is a UUID', id.length, 36);
                    world.checkEqual('the sender is named', from, sender.name);
                    world.checkAtLeast('the message is not early', Date.now(), sentAt + delay);
                });
                await receiver.subscribe(receiver.name, world.receiveEvent);
                for (let count = 0; count < 40; count += 1) {
                    const delay = (count % 2) * 300;

                    await sender.send(
                        receiver.name,
                        { ...world.message(), delay, sentAt: Date.now(), text: 'ü€😀' },
                        delay,
                    );
                    await sender.publish(world.message(), receiver.name);
                }
            }
        },
    };
}

for (const [sender, receiver] of [
    ['queue', 'stockQueue'],
    ['queue', 'queue'],
]) {
    exports[
        `delayed messages outlive their sender, and reach ${receiver === 'queue' ? 'our queue' : 'a stock queue'}`
    ] = {
        control: false,
        settleTimeout: 2500,
        async run(world) {
            const producer = await world[sender]({
                clusterManagers: [world.createManager()],
                name: 'Producer',
            });

            await (receiver === 'queue' ? world.queue() : world.stockQueue('Work'));
            for (let count = 0; count < 20; count += 1) {
                await world.send(producer, 500);
            }
            await world.destroy(producer);
        },
    };
}

exports["stock peer: its cleanup spares our clients' queues"] = {
    brokers: 1,
    control: false,
    async run(world, broker) {
        const cleanup = {
            cleanup: true,
            cleanupFilter: '*:client*',
            safeDeliveryTtl: 100,
            watcherCheckDelay: 100,
        };
        const client = await world.queue({ name: 'Ours-0:client' });

        await client.send('Ours-0:client', world.message(), 2000);
        await broker.call('LPUSH', 'imq:Gone-0:client', '{}');
        await world.stockQueue('Stock', cleanup);
        await world.expect(
            'the orphaned queue is deleted',
            async () => !(await broker.call('EXISTS', 'imq:Gone-0:client')),
        );
    },
};

exports['stock peer: our cleanup only deletes queues that have been orphaned for a minute'] = {
    brokers: 1,
    control: false,
    async run(world, broker) {
        const exists = name => broker.call('EXISTS', `imq:${name}`);

        await world.stockQueue('Stock-0:client');
        await broker.call('ZADD', 'imq:Stock-0:client:delayed', Date.now() + 1e6, '{}');
        await Promise.all(
            ['Gone-0:client', 'Backlog'].map(name => broker.call('LPUSH', `imq:${name}`, '{}')),
        );
        const queue = await world.queue({
            cleanup: true,
            cleanupFilter: '*:client*',
            watcherCheckDelay: 500,
        });
        const start = performance.now();

        await queue.send('Late-0:client', world.message());
        await world.expect('30 seconds pass', () => performance.now() - start > 30_000, 40_000);
        await world.queue({ name: 'Late-0:client' });
        await world.expect(
            'the orphaned queue is deleted',
            async () => !(await exists('Gone-0:client')),
            40_000,
        );
        world.checkAbove('cleanup waits for a minute', performance.now() - start, 59_000);
        world.check("a live client's queue is kept", await exists('Stock-0:client:delayed'));
        world.check('a queue outside the filter is kept', await exists('Backlog'));
    },
};

exports['abandoned leases from every core version are requeued'] = {
    brokers: 1,
    control: false,
    settleTimeout: 6000,
    async run(world, broker) {
        const [past, future] = [Date.now() - 1000, Date.now() + 1e6];
        const lease = (key, message) =>
            broker.call(
                'LPUSH',
                `imq:A-0:client:worker:${key}`,
                JSON.stringify({ from: 'B', id: key, message }),
            );

        await lease(`a:${past}`, world.message());
        await lease(`b:pid:1:host:dead:${future}`, world.message());
        await lease(`c:${future}`, {});
        await world.queue({ ...LEASES, name: 'A-0:client', watcherCheckDelay: 200 });
        await world.expect('both abandoned messages arrive', () => world.lost === 0);
        world.check(
            'a live lease is left alone',
            await broker.call('EXISTS', `imq:A-0:client:worker:c:${future}`),
        );
    },
};

exports['stock peer: three messages of 40 MB arrive whole'] = {
    brokers: 3,
    settleTimeout: 20_000,
    async run(world) {
        const text = 'x'.repeat(40_000_000);
        const ours = await world.queue();
        const stock = await world.stockQueue('Stock');

        ours.on('message', message => world.check('the text is whole', message.text === text));
        for (let count = 0; count < 3; count += 1) {
            await stock.send('Work', { ...world.message(), text });
        }
    },
};
