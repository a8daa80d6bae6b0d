'use strict';

// Brokers that are announced and connected, but unhealthy.

const { startSlowLink } = require('../../../support/slow-link.js');
const imqueue = require('../../../../harness/imqueue.js');
const { block, sleep } = require('../../../../harness/wait.js');

const statsOf = (world, { address }) => world.manager.stats?.().brokers[address] ?? {};
const fill = broker => broker.call('CONFIG', 'SET', 'maxmemory', 1);

/** For each fault, the commands that cause and clear it, and the error that Redis returns. */
const REJECTIONS = {
    'are full': ['CONFIG SET maxmemory 1', 'CONFIG SET maxmemory 0', /OOM/],
    'lack replicas': [
        'CONFIG SET min-replicas-to-write 1',
        'CONFIG SET min-replicas-to-write 0',
        /NOREPLICAS/,
    ],
    'forbid writes': ['ACL SETUSER default -lpush -zadd', 'ACL SETUSER default +@all', /NOPERM/],
};

for (const [fault, [begin, end, cause]] of Object.entries(REJECTIONS)) {
    exports[`calls avoid two of three brokers while they ${fault}`] = {
        brokers: 3,
        async run(world, _, ...bad) {
            const [opened, closed] = [[], []];
            const run = command =>
                Promise.all(bad.map(broker => broker.call(...command.split(' '))));

            await world.service();
            const client = await world.client();

            world.manager.on?.(
                'circuitOpen',
                (server, { message }) => cause.test(message) && opened.push(server.port),
            );
            world.manager.on?.('circuitClose', server => closed.push(server.port));
            await run(begin);
            world.traffic(() => world.call(client, world.sent % 2));
            await world.flow(100);
            await run(end);
            if (!world.isControl) {
                await world.expectEqual(
                    'no circuit stays open',
                    () => bad.map(({ port }) => port).filter(port => !closed.includes(port)),
                    [],
                );
                world.checkEqual('each broker emits circuitOpen once', opened.length, 2);
                world.checkEqual(
                    'each open circuit is logged once',
                    world.warnings.filter(line => /circuit/.test(line) && cause.test(line)).length,
                    2,
                );
                world.checkAbove(
                    'stats() counts the rejections',
                    statsOf(world, bad[0]).refused,
                    0,
                );
            }
        },
    };
}

exports['when every broker is full, replies arrive and sends fail with ERR_NO_BROKER'] = {
    async run(world, ...brokers) {
        const queue = await world.queue();
        const errors = [];

        await Promise.all(brokers.map(fill));
        await world.queue({ name: 'Caller-0:client' });
        await queue.send('Caller-0:client', world.message());
        await world.expect('a reply still arrives', () => world.lost === 0);
        await Promise.all(
            [0, 100].map(delay => queue.send('Work', {}, delay, error => errors.push(error))),
        );
        await world.expectAtLeast('both sends fail', () => errors.length, 2);
        await brokers[1].call('CONFIG', 'SET', 'maxmemory', 0);
        world.traffic(() => world.send(queue));
        await world.flow();
        world.checkEqual('each send fails only once', errors.length, 2);
        for (const { cause, code } of errors) {
            world.checkEqual('the error has a code', code, 'ERR_NO_BROKER');
            world.checkMatch('the error has a cause', cause, /OOM/);
        }
    },
};

exports['messages that a full broker rejects during destroy() are rerouted'] = {
    brokers: 1,
    async run(world) {
        const { broker, proxy } = await world.remoteBroker();
        const sender = await world.queue({ name: 'Sender' });

        await fill(broker);
        proxy.latency = 100;
        await world.send(sender);
        await world.send(sender);
        await world.destroy(sender);
        await world.queue({ clusterManagers: [world.createManager()] });
    },
};

exports['messages rerouted from a full shared broker stay in their own cluster'] = {
    brokers: 0,
    control: false,
    async run(world) {
        const brokers = {};

        for (const name of ['shared', 'own', 'foreign']) {
            brokers[name] = await world.fleet.add({ announce: false });
            await world.announce(brokers[name].port, { name });
        }
        const queueOn = name =>
            world.queue({
                brokers: [brokers.shared, brokers[name]],
                clusterManagers: [world.createManager({ name: ['shared', name] })],
            });

        await queueOn('foreign');
        const queue = await queueOn('own');

        await fill(brokers.shared);
        world.traffic(() => world.send(queue));
        await world.flow();
        world.checkEqual('the other cluster gets no writes', await world.count(brokers.foreign), 0);
    },
};

exports['messages written to a permanently frozen broker fail with ERR_OUTCOME_UNKNOWN'] = {
    inFlight: 10,
    manager: { routing: { sendTimeout: 6000 } },
    settleTimeout: 500,
    async run(world, broker) {
        const queue = await world.queue();
        const codes = [];
        const send = () => queue.send('Work', world.message(), 0, ({ code }) => codes.push(code));

        broker.freeze();
        // Send one batch to each broker before the router notices the freeze.
        await send();
        await new Promise(setImmediate);
        await send();
        world.traffic(send);
        // A busy transport merges those two, and an event could then reveal the freeze first.
        await world.flow(10);
        await world.resolves('publish()', queue.publish({}, 'News'));
        await world.expect(
            'each lost message gets an error',
            () => codes.length > 0 && codes.length === world.lost,
        );
        world.checkEqual(
            'no error has another code',
            codes.filter(code => code !== 'ERR_OUTCOME_UNKNOWN'),
            [],
        );
    },
};

exports['the routing option overrides the default timeouts'] = {
    brokers: 1,
    control: false,
    manager: {
        routing: {
            maxOpenFor: 100,
            openFor: 100,
            pingTimeout: 400,
            pollInterval: 100,
            hungAfter: 100,
            readTimeout: 400,
            requestTimeout: 400,
            sendTimeout: undefined,
            skipAfter: 1,
            slowAfter: 100,
            writeTimeout: 250,
        },
    },
    async run(world, broker) {
        const queue = await world.queue();
        let error;

        broker.freeze();
        await queue.send('Work', world.message(), 0, failure => (error = failure));
        await world.expect('the send fails', () => error);
        world.checkMatch('the error names writeTimeout', error.message, 'no reply in 250 ms');
        broker.resume();
    },
};

exports['queueLength() counts the other brokers while one hangs and lapses'] = {
    control: false,
    async run(world, broker, other) {
        const queue = world.createQueue();

        await world.queue({ name: 'Other' });
        await world.push(other, 3);
        broker.freeze();
        await broker.silence();
        for (let scrape = 0; scrape < 5; scrape += 1) {
            world.checkEqual('the healthy broker is counted', await queue.queueLength(), 3);
        }
        await world.dropped(broker);
        await queue.start();
    },
};

exports["a key of the wrong type doesn't open a circuit"] = {
    brokers: 3,
    control: false,
    async run(world, ...brokers) {
        const queue = await world.queue();
        const errors = [];

        await Promise.all(brokers.map(broker => broker.call('SET', 'imq:Bad', '')));
        await Promise.all(brokers.slice(1).map(broker => broker.call('SET', 'imq:Partly', '')));
        world.traffic(() => queue.send('Partly', world.message()));
        await queue.send('Bad', {}, 0, error => errors.push(error));
        await world.queue({ name: 'Partly' });
        await world.expect('the send fails', () => errors.length > 0);
        world.checkEqual('the error has a code', errors[0].code, 'ERR_NO_BROKER');
        world.checkMatch('the error names the cause', errors[0].message, /WRONGTYPE/);
        world.checkNoMatch('no circuit opens', world.warnings, /circuit opened.*WRONGTYPE/);
    },
};

exports['nothing is lost if a partition heals before the broker notices our disconnect'] = {
    brokers: 1,
    async run(world) {
        const { announcer, broker, proxy } = await world.remoteBroker();

        await world.queue();
        await world.connected([broker], 'reader');
        proxy.partition();
        announcer.abort();
        await world.dropped(proxy);
        await world.push(broker, 5);
        proxy.heal();
        await announcer.start();
    },
};

exports["blocking the event loop for 2 s doesn't make distant brokers look unhealthy"] = {
    brokers: 0,
    manager: { aliveTimeoutCorrection: 5000, atLeastOnce: true },
    control: false,
    async run(world) {
        for (let count = 0; count < 3; count += 1) {
            const broker = await world.fleet.add({ announce: false });
            const link = await startSlowLink(broker, { latency: 50 });

            world.defer(link.close);
            await world.announce(link.port);
        }
        const queue = await world.queue();

        world.traffic(() => world.send(queue));
        await world.flow();
        block(2000);
        await world.flow(90);
        for (const { circuitOpens, redelivered, written } of Object.values(
            world.manager.stats().brokers,
        )) {
            world.checkEqual('no circuit opens', circuitOpens, 0);
            world.checkEqual('nothing is redelivered', redelivered, 0);
            world.checkAbove('each broker gets a share', written, 20);
        }
    },
};

exports['single messages from short-lived senders are spread over all brokers'] = {
    control: false,
    async run(world, ...brokers) {
        await world.queue();
        for (let round = 0; round < 10; round += 1) {
            const sender = await world.queue({ name: 'Sender' });

            await world.send(sender);
            await world.destroy(sender);
        }
        for (const broker of brokers) {
            world.checkAtLeast('each broker gets a share', statsOf(world, broker).written, 3);
        }
    },
};

exports['messages sent around destroy() avoid a full broker'] = {
    async run(world, broker) {
        const queue = await world.queue();

        await queue.stop();
        await broker.call('CLIENT', 'PAUSE', 60_000, 'WRITE');
        await world.expect('the paused broker holds a write', async () => {
            world.send(queue);
            return /flags=b .*cmd=lpush/.test(await broker.call('CLIENT', 'LIST'));
        });
        await fill(broker);
        // The broker refuses that write while the queue is closing.
        await Promise.all([
            world.destroy(queue),
            sleep(100).then(() => broker.call('CLIENT', 'UNPAUSE')),
        ]);
        world.checkMatch('the broker refuses some', await broker.call('INFO', 'errorstats'), /OOM/);
        if (imqueue.canSendAfterDestroy) {
            world.traffic(() => world.send(queue));
            await world.flow(10);
        }
        await world.queue({ clusterManagers: [world.createManager()] });
    },
};

exports['destroying a sender whose broker is frozen reports ERR_OUTCOME_UNKNOWN'] = {
    brokers: 1,
    control: false,
    manager: { routing: { sendTimeout: 6000 } },
    async run(world, broker) {
        await world.queue();
        const sender = await world.queue({ name: 'Sender' });
        let code;

        broker.freeze();
        await sender.send('Work', world.message(), 0, error => (code = error.code));
        await world.destroy(sender);
        await world.expectEqual('the send fails', () => code, 'ERR_OUTCOME_UNKNOWN');
        broker.resume();
    },
};
