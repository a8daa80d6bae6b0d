'use strict';

// The option `redeliver`.

const scenario = (run, more) => ({
    control: false,
    manager: { redeliver: true },
    settleTimeout: 7000,
    run,
    ...more,
});
const total = (manager, counter) =>
    Object.values(manager.stats().brokers).reduce((sum, stats) => sum + stats[counter], 0);

/** Leaves 100 waiting and 100 delayed messages on the brokers. */
async function sendBacklog(world, options) {
    const sender = await world.queue({ name: 'Sender', ...options });

    for (let count = 0; count < 200; count += 1) {
        await world.send(sender, count < 100 ? 0 : 2000);
    }
    await world.expect('all are written', () => total(world.manager, 'written') === 200);
    return sender;
}

async function consume(world, options) {
    await world.queue(options);
    await world.expect('an empty outbox', () => world.manager.stats().outbox.bytes === 0, 20_000);
}

for (const [how, fail] of Object.entries({ 'is killed': 'kill', freezes: 'freeze' })) {
    exports[`redeliver: a broker with a backlog ${how}`] = scenario(
        async (world, broker, other) => {
            await sendBacklog(world, { useGzip: true });
            await broker[fail]();
            await consume(world, { brokers: [other], useGzip: true });
            if (fail === 'freeze') {
                // It still has its copies, which the consumer drops.
                broker.resume();
                await world.expect(
                    'it is read',
                    async () => !(await broker.call('EXISTS', 'imq:Work', 'imq:Work:delayed')),
                );
            }
        },
    );
}

exports['redeliver: the only broker restarts at once'] = scenario(
    async (world, broker) => {
        await sendBacklog(world);
        await broker.kill();
        await broker.start();
        await consume(world, { safeDelivery: true, safeDeliveryTtl: 60_000 });
    },
    { brokers: 1 },
);

exports['redeliver: a broker closes all connections, and keeps its messages'] = scenario(
    async (world, broker) => {
        await sendBacklog(world);
        const ids = await world.connections(broker);

        await Promise.all(ids.map(id => broker.call('CLIENT', 'KILL', 'ID', id)));
        await consume(world);
        world.check('none is written again', total(world.manager, 'written') === 200);
    },
);

exports['redeliver: the outbox is full'] = scenario(
    async world => {
        await sendBacklog(world);
        const { bytes, forgotten, messages } = world.manager.stats().outbox;

        world.check('the limit holds', bytes <= 20_000 && forgotten + messages === 200);
        await world.expect('a warning', () => /outbox is full/.test(world.warnings));
        await consume(world);
    },
    { manager: { maxOutboxBytes: 20_000, redeliver: true } },
);

exports['redeliver: eight senders share a backlog when their broker is killed'] = scenario(
    async (world, broker) => {
        const senders = await Promise.all([...'ABCDEFGH'].map(name => world.queue({ name })));
        const takenAt = [];

        world.traffic(() => senders.forEach(sender => world.send(sender)));
        await world.flow(1200);
        // A consumer that is exactly as fast as the senders.
        while (takenAt.length < 2400) {
            await world.flow(40);
            for (const packet of await broker.call('RPOP', 'imq:Work', world.lost - 1200)) {
                takenAt.push(performance.now());
                world.receive(JSON.parse(packet).message);
            }
        }
        const lastSecond = takenAt.filter(time => performance.now() - time < 1000).length;

        await broker.kill();
        await world.settle(0);
        await broker.start();
        await consume(world);
        world.allowedDuplicates = lastSecond;
    },
    { brokers: 1 },
);

exports['redeliver: another sender writes between the polls'] = scenario(
    async (world, broker) => {
        await sendBacklog(world);
        const polls = await world.count(broker, 'llen');
        let round = 0;

        // Fewer each time, which must not look as if our messages had moved.
        await world.expect('ten polls', async () => {
            await broker.call('LPUSH', 'imq:Work', ...Array(Math.max(50 - round++, 1)).fill('{}'));
            return (await world.count(broker, 'llen')) > polls + 20;
        });
        await broker.kill();
        await broker.start();
        await consume(world);
    },
    { brokers: 1 },
);

exports['redeliver: a broker becomes a replica while its sender is idle'] = scenario(
    async (world, broker) => {
        await sendBacklog(world);
        await broker.call('REPLICAOF', '127.0.0.1', 1);
        await consume(world);
    },
);

exports['redeliver: a host reboots, and leaves a half-open reader'] = scenario(
    async world => {
        const { broker, proxy } = await world.remoteBroker();

        await sendBacklog(world, { brokers: [broker] });
        // The reader is never reset.
        proxy.blackhole(':reader:');
        proxy.reboot();
        proxy.partition();
        await broker.kill();
        await broker.start();
        proxy.heal();
        await consume(world, { brokers: [broker] });
    },
    { brokers: 0 },
);

exports['redeliver: an ACL forbids the script of a poll'] = scenario(async (world, broker) => {
    await broker.call('ACL', 'SETUSER', 'default', '-eval');
    await sendBacklog(world);
    await world.expect('a warning', () => /refuses a poll.*NOPERM/.test(world.warnings));
    await consume(world);
});
