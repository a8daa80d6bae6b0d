'use strict';

// Somebody else closes connections. The brokers stay.

/** Starts messages, delayed messages and events. Returns the queue. */
async function startTraffic(world, broker, options) {
    const queue = await world.queue(options);

    await queue.subscribe('News', world.receive);
    await world.connected([broker], 'watcher');
    world.traffic(() =>
        world.sent % 3 === 2 ? world.publish(queue) : world.send(queue, world.sent % 3),
    );
    await world.flow();
    return queue;
}

async function close(world, broker, channel) {
    const ids = await world.connections(broker, channel);

    await Promise.all(ids.map(id => broker.call('CLIENT', 'KILL', 'ID', id)));
    return ids;
}

for (const [channel, safeDelivery] of [
    ['writer'],
    ['reader'],
    ['reader', true],
    ['watcher'],
    ['subscription'],
]) {
    exports[`the ${channel} is closed${safeDelivery ? ', with safeDelivery' : ''}`] = {
        brokers: 1,
        inFlight: channel === 'watcher' ? 0 : 6,
        async run(world, broker) {
            await startTraffic(world, broker, { safeDelivery, safeDeliveryTtl: 60_000 });
            const before = await world.connections(broker);
            const closed = await close(world, broker, channel);

            await world.flow(150);
            const after = [...closed, ...(await world.connections(broker))];

            world.check(
                'the others stay open',
                before.every(id => after.includes(id)),
            );
        },
    };
}

exports['all connections are closed'] = {
    inFlight: 6,
    async run(world, broker) {
        const queue = await world.queue();

        world.traffic(() => world.send(queue));
        await close(world, broker, '');
        await world.push(broker, 100);
        await world.used(broker);
    },
};

exports['Redis closes idle connections'] = {
    args: ['--timeout', '1'],
    brokers: 1,
    async run(world, broker) {
        const subscriber = await world.queue();

        await subscriber.subscribe('News', world.receive);
        const [writer] = await world.connections(broker, 'writer');

        world.traffic(() => broker.call('PUBLISH', 'imq:News', JSON.stringify(world.message())));
        await world.flow(400);
        world.check('a timeout', !(await world.connections(broker)).includes(writer));
    },
};

exports['the writer is closed after the queue that opened it has ended'] = {
    brokers: 1,
    async run(world, broker) {
        const first = await world.queue({ name: 'First' });
        const queue = await world.queue();

        await world.destroy(first);
        await close(world, broker, 'writer');
        await world.connected([broker], 'writer');
        world.traffic(() => world.send(queue));
        await world.flow();
    },
};

exports['a new queue cannot log in for a while'] = {
    args: ['--user', 'app', 'on', '>secret', '~*', '&*', '+@all'],
    brokers: 1,
    async run(world, broker) {
        const login = { password: 'secret', username: 'app' };

        await startTraffic(world, broker, login);
        await broker.call('ACL', 'SETUSER', 'app', 'off');
        const late = world.createQueue('Late', login);
        let events = 0;

        await late.start();
        await world.resolves(
            'subscribe()',
            late.subscribe('News', () => (events += 1)),
        );
        await world.resolves('send()', late.send('Late', world.message()));
        await world.flow();
        await broker.call('ACL', 'SETUSER', 'app', 'on');
        await world.expect('events', () => events > 0);
    },
};

exports['a new client meets maxclients'] = {
    brokers: 1,
    async run(world, broker) {
        await startTraffic(world, broker);
        await broker.call('CONFIG', 'SET', 'maxclients', 1);
        const late = world.createQueue('Late');

        await late.start();
        await world.flow(60);
        await world.destroy(late);
        await world.flow();
    },
};

exports['channels are forbidden for a while'] = {
    brokers: 1,
    async run(world, broker) {
        const queue = await world.queue();

        await queue.subscribe('News', world.receive);
        // Redis closes the connections that have subscribed.
        await broker.call('ACL', 'SETUSER', 'default', 'resetchannels');
        await world.expect('a warning', () => /NOPERM/.test(world.warnings));
        await broker.call('ACL', 'SETUSER', 'default', 'allchannels');
        await world.expect(
            'a subscription',
            async () => (await world.count(broker, 'subscribe')) > 1,
        );
        await world.publish(queue);
    },
};

exports['the ACL user that opened the shared writer is deleted'] = {
    args: ['--user', 'old', 'on', '>secret', '~*', '&*', '+@all'],
    brokers: 1,
    async run(world, broker) {
        const old = await world.queue({ name: 'Old', password: 'secret', username: 'old' });
        const queue = await world.queue();

        await world.destroy(old);
        await broker.call('ACL', 'DELUSER', 'old');
        await world.expect('a writer', () =>
            queue.queueLength().then(
                () => true,
                () => false,
            ),
        );
        await world.send(queue);
    },
};

exports['a host reboots after an earlier check of an idle reader'] = {
    brokers: 0,
    control: false,
    async run(world) {
        const { broker, proxy } = await world.remoteBroker();
        const queue = await world.queue({ brokers: [broker] });
        const { writer } = queue.imqs[0];

        await world.expect('a blocking read', async () =>
            (await broker.call('CLIENT', 'LIST')).includes('flags=b'),
        );
        writer.stream.destroy();
        await new Promise(resolve => writer.once('ready', resolve));
        proxy.reboot();
        await world.expect(
            'no connection',
            async () => (await world.connections(broker, 'reader')).length === 0,
        );
        await writer.ping().catch(() => {});
        await world.push(broker, 10);
    },
};
