'use strict';

// A broker is announced, but cannot be used.

const { freePort } = require('../../../helpers/ports.js');
const { startFakeTcpServer } = require('../../../helpers/fake-tcp-server.js');

const fake = reply => async world => {
    const server = await startFakeTcpServer(reply);

    world.defer(() => server.close());
    return server.port;
};
const redis =
    (...args) =>
    async world =>
        (await world.fleet.add({ announce: false, args })).port;

/** How to get such a port, and what the log says about it. */
const PORTS = {
    'is closed': [freePort, /ECONNREFUSED/],
    'never replies': [fake(), /not ready/],
    'breaks the parser': [fake('*99999999999\r\n'), /this is not a Redis/],
    'forges a line of the log': [
        fake(socket => socket.resume().end('-ERR \x1b[31m\nforged\r\n')),
        /ERR {2}\[31m forged/,
    ],
    'wants a password': [redis('--requirepass', 'other'), /NOAUTH/],
};

for (const [what, [open, cause]] of Object.entries(PORTS)) {
    exports[`an announced port ${what}`] = {
        brokers: 0,
        async run(world) {
            const queue = await world.queue();
            const port = await open(world);
            const warnings = () => world.warnings.filter(line => line.includes(`:${port}`));

            await queue.subscribe('News', () => {});
            world.traffic(() => world.send(queue));
            await world.announce(port);
            await world.flow(10);
            await world.used(await world.fleet.add());
            await world.flow(100);
            await world.expect(
                'one warning with the cause',
                () => world.isControl || (warnings().length === 1 && cause.test(warnings())),
            );
        },
    };
}

exports['a subscriber that is not started hears of a closed port'] = {
    brokers: 0,
    async run(world) {
        const queue = world.createQueue();

        await queue.subscribe('News', world.receive);
        await world.announce(await freePort());
        const broker = await world.fleet.add();

        await world.subscribed(broker);
        await broker.call('PUBLISH', 'imq:News', JSON.stringify(world.message()));
    },
};

exports['a broker is full when a service starts'] = {
    brokers: 1,
    async run(world, broker) {
        await world.push(broker, 20);
        await broker.call('CONFIG', 'SET', 'maxmemory', 1);
        const queue = world.createQueue();

        await Promise.all([queue.start(), queue.subscribe('News', world.receive)]);
        await world.subscribed(broker);
        await world.publish(queue);
    },
};

const FAULTS = {
    full: [
        ['CONFIG', 'SET', 'maxmemory', 1],
        ['CONFIG', 'SET', 'maxmemory', 0],
    ],
    'a replica': [
        ['REPLICAOF', '127.0.0.1', 1],
        ['REPLICAOF', 'NO', 'ONE'],
    ],
};

for (const [fault, safeDelivery] of [
    ['full', true],
    ['a replica', true],
    ['a replica', false],
]) {
    exports[`a broker was ${fault} for a moment, safeDelivery ${safeDelivery}`] = {
        async run(world, broker) {
            const [begin, end] = FAULTS[fault];
            // Our manager does not try to read from a replica, whose refusal of the probe it has seen.
            const refused = fault === 'full' ? 'b\\w+' : '(b\\w+|zadd)';
            const refusal = new RegExp(`cmdstat_${refused}:.*rejected_calls=[1-9]`);

            await broker.call(...begin);
            await world.queue({
                brokers: world.isControl || fault === 'full' ? undefined : [],
                safeDelivery,
                safeDeliveryTtl: 60_000,
            });
            await world.expect('a refusal', async () =>
                refusal.test(await broker.call('INFO', 'commandstats')),
            );
            await broker.call(...end);
            await world.push(broker, 20);
        },
    };
}

exports['no broker accepts the password'] = {
    args: ['--requirepass', 'other'],
    brokers: 1,
    env: { IMQ_SEND_INIT_TIMEOUT: '4000' },
    async run(world) {
        const queue = await world.queue({ brokers: [] });
        const errors = [];

        queue.send('Work', {}).catch(error => errors.push(error));
        queue.send('Work', {}, 0, error => errors.push(error)).catch(error => errors.push(error));
        // As rpc 1.x sends a reply.
        queue.send('CalculatorClient-host-0:client', {});
        await world.expect('one error for each sender', () => errors.length === 2);
        world.check(
            'a code and the cause',
            errors.every(({ code, message }) => code === 'ERR_NO_BROKER' && /NOAUTH/.test(message)),
        );
        await world.fleet.add({ args: ['--requirepass', ''] });
        await world.resolves('send()', world.send(queue));
    },
};
