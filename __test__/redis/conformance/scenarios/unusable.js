'use strict';

// Brokers that are announced but unusable.

const { freePort } = require('../../../support/ports.js');
const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');

const fake = reply => async world => {
    const server = await startFakeTcpServer(reply);

    world.defer(() => server.close());
    return server.port;
};
const redis =
    (...args) =>
    async world =>
        (await world.fleet.add({ announce: false, args })).port;

const isOutOfMemory = error => error.message.startsWith('OOM');

/** For each kind of bad port, a function that opens one, and the warning to expect. */
const PORTS = {
    'is closed': [freePort, /ECONNREFUSED/],
    'never replies': [fake(), /not ready/],
    'sends an invalid reply': [fake('*99999999999\r\n'), /this is not a Redis/],
    'tries to forge a log line': [
        fake(socket => socket.resume().end('-ERR \x1b[31m\nforged\r\n')),
        /ERR {2}\[31m forged/,
    ],
    'requires a password': [redis('--requirepass', 'other'), /NOAUTH.*Pass `password` to/],
};

for (const [what, [open, cause]] of Object.entries(PORTS)) {
    exports[`an announced port that ${what} is avoided and logged once`] = {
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
            if (!world.isControl) {
                await world.expectEqual('one warning is logged', () => warnings().length, 1);
                world.checkMatch('the warning names the cause', warnings(), cause);
            }
        },
    };
}

exports['an unstarted subscriber gets events even if a closed port is announced first'] = {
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

exports['a queue can start and read on a full broker, and subscribes once Redis allows it'] = {
    brokers: 1,
    async run(world, broker) {
        await world.push(broker, 20);
        await broker.call('CONFIG', 'SET', 'maxmemory', 1);
        const queue = world.createQueue();

        await Promise.all([queue.start(), queue.subscribe('News', world.receive)]);
        await world.expect('the messages arrive', () => world.lost === 0);
        // Recent releases of Redis refuse this while they're full. ioredis needs it in lowercase.
        if (await broker.call('subscribe', 'Probe').then(() => false, isOutOfMemory)) {
            await world.expectMatch(
                'the refusal is logged',
                () => world.warnings,
                /cannot subscribe: OOM/,
            );
            await broker.call('CONFIG', 'SET', 'maxmemory', 0);
        }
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
    exports[`reading resumes after a broker is briefly ${fault} (safeDelivery: ${safeDelivery})`] =
        {
            async run(world, broker) {
                const [begin, end] = FAULTS[fault];
                // Our manager doesn't read from a replica, so it may only be the ZADD probe that fails.
                const command = fault === 'full' ? 'b\\w+' : '(b\\w+|zadd)';
                const rejection = new RegExp(`cmdstat_${command}:.*rejected_calls=[1-9]`);

                await broker.call(...begin);
                await world.queue({
                    brokers: world.isControl || fault === 'full' ? undefined : [],
                    safeDelivery,
                    safeDeliveryTtl: 60_000,
                });
                await world.expectMatch(
                    'the broker rejects a command',
                    () => broker.call('INFO', 'commandstats'),
                    rejection,
                );
                await broker.call(...end);
                await world.push(broker, 20);
            },
        };
}

exports['sends fail with ERR_NO_BROKER until a broker accepts the password'] = {
    args: ['--requirepass', 'other'],
    brokers: 1,
    env: { IMQ_SEND_INIT_TIMEOUT: '4000' },
    async run(world) {
        const queue = await world.queue({ brokers: [] });
        const errors = [];

        queue.send('Work', {}).catch(error => errors.push(error));
        queue.send('Work', {}, 0, error => errors.push(error)).catch(error => errors.push(error));
        // rpc 1.x sends replies like this, with no error handling.
        queue.send('CalculatorClient-host-0:client', {});
        await world.expectEqual('each sender gets one error', () => errors.length, 2);
        for (const { code, message } of errors) {
            world.checkEqual('the error has a code', code, 'ERR_NO_BROKER');
            world.checkMatch('the error names the cause', message, /NOAUTH/);
        }
        await world.fleet.add({ args: ['--requirepass', ''] });
        await world.resolves('send()', world.send(queue));
    },
};
