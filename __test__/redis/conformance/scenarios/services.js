'use strict';

// Services and clients starting and stopping, on healthy brokers.

const { setTimeout: sleep } = require('node:timers/promises');

const { silentLogger, times } = require('../../../../harness/helpers.js');
const imqueue = require('../../../../harness/imqueue.js');

exports['300 short-lived clients all get their replies'] = {
    brokers: 1,
    async run(world) {
        const { proxy } = await world.remoteBroker();

        // The latency lets a client shut down before it has connected to every broker.
        proxy.latency = 1;
        await world.service();
        const steady = await world.client();

        world.traffic(() => world.call(steady));
        // Give up after a few failures, or the control would spend minutes timing out.
        for (let round = 0; round < 100 && world.problems.length < 6; round += 1) {
            await Promise.all(
                times(3, async () => {
                    const client = await world.client();

                    await world.resolves('a call', world.call(client));
                    await world.destroy(client);
                }),
            );
        }
        await world.flow();
    },
};

exports['cleanup keeps a reply that reaches a broker before its client connects'] = {
    brokers: 1,
    async run(world, broker) {
        const options = {
            cleanup: true,
            cleanupFilter: '*:client',
            safeDelivery: true,
            safeDeliveryTtl: 100,
            watcherCheckDelay: 100,
        };
        const service = await world.queue(options);

        await service.send('Slow-0:client', world.message());
        const scans = await world.count(broker, 'scan');

        await world.expectAbove(
            'cleanup runs several times',
            () => world.count(broker, 'scan'),
            scans + 6,
        );
        await world.queue({ name: 'Slow-0:client' });
    },
};

exports['calls made before any broker exists are answered once one joins'] = {
    brokers: 0,
    async run(world) {
        await world.service();
        const client = await world.client();

        Promise.all(times(10, index => world.call(client, index * 10)));
        await world.fleet.add();
    },
    settleTimeout: 10_000,
};

exports['a producer can send without calling start()'] = {
    async run(world, ...brokers) {
        const producer = world.createQueue('Producer');

        world.traffic(() => world.send(producer));
        await Promise.all(brokers.map(broker => world.used(broker)));
        await world.queue();
    },
};

exports['clients destroyed during startup leave no readers behind'] = {
    async run(world, broker) {
        await world.service();
        const steady = await world.client();

        world.traffic(() => world.call(steady));
        for (let round = 0; round < 20; round += 1) {
            const client = await world.client({ singleQueue: round % 2 === 0 });

            await (round > 3 && sleep(round % 5));
            await world.destroy(client);
        }
        await world.flow();
        await world.expectEqual(
            'only the service and the steady client have readers',
            async () => (await world.connections(broker, 'reader')).length,
            2,
        );
    },
};

for (const safeDelivery of [false, true]) {
    exports[`replacing workers under load loses nothing (safeDelivery: ${safeDelivery})`] = {
        async run(world, broker) {
            const producer = await world.queue({ name: 'Producer' });

            world.traffic(() => Promise.all(times(5, () => world.send(producer))));
            for (let round = 0; round < 6; round += 1) {
                await world.push(broker, 300);
                const worker = await world.queue({ safeDelivery, safeDeliveryTtl: 60_000 });

                await (round % 2 === 0 && worker.stop());
                await world.destroy(worker);
            }
            await world.queue({ safeDelivery, safeDeliveryTtl: 60_000 });
        },
    };
}

exports["a destroyed queue only sends if core lets it, doesn't read, and leaves no connection"] = {
    async run(world, broker) {
        const queue = await world.queue();

        await world.destroy(queue);
        if (imqueue.canSendAfterDestroy) {
            await Promise.all(times(4, () => world.send(queue)));
        } else {
            // If this arrived anyway, it would count as a duplicate.
            const outcome = await queue.send('Work', {}).catch(error => error);

            world.checkMatch('send() rejects', String(outcome), /^TypeError: .*destroyed/);
        }
        await world.push(broker, 10);
        await world.expectEqual('no connection is left', () => world.connections(broker), []);
        world.checkEqual('nothing is read', world.lost, world.sent);
        await world.queue({ clusterManagers: [world.createManager()] });
    },
};

exports['a queue keeps working after its manager is destroyed'] = {
    async run(world, broker) {
        const queue = await world.queue();

        await world.manager.destroy();
        await broker.kill();
        await broker.start();
        await world.connected([broker], 'Work:reader');
        await queue.stop();
        await Promise.all(times(10, () => world.send(queue)));
        await world.destroy(queue);
        await world.queue({ clusterManagers: [world.createManager()] });
    },
};

exports["clear() deletes a queue's messages, but destroy() doesn't"] = {
    brokers: 1,
    async run(world, broker) {
        const names = ['Other', 'CalculatorClient-host-0:client'];
        const [other, replies] = await Promise.all(names.map(name => world.queue({ name })));
        const exists = name => broker.call('EXISTS', `imq:${name}:delayed`);

        await Promise.all(names.map(name => other.send(name, {}, 60_000)));
        await other.clear();
        await world.destroy(replies);
        world.check('clear() deletes the messages', !(await exists(names[0])));
        world.check('destroy() keeps the messages', await exists(names[1]));
        await world.send(await world.queue());
    },
};

for (const isFirst of [false, true]) {
    exports[
        `destroying a plain RedisQueue that started ${isFirst ? 'before' : 'after'} ours doesn't affect ours`
    ] = {
        brokers: 1,
        settleTimeout: 7000,
        async run(world, { host, port }) {
            const plain = new imqueue.core.RedisQueue('Plain', {
                host,
                logger: silentLogger,
                port,
            });

            await (isFirst && plain.start());
            const queue = await world.queue({ safeDelivery: true, safeDeliveryTtl: 60_000 });

            world.traffic(() => world.send(queue, world.sent % 2));
            await plain.start();
            await plain.destroy();
            await world.flow();
            // Core 2.x leaves its reader waiting for one more message.
            await queue.send('Plain', {});
        },
    };
}

exports["destroying a queue doesn't affect one that has another manager"] = {
    settleTimeout: 7000,
    async run(world) {
        const first = await world.queue({
            clusterManagers: [world.createManager()],
            name: 'First',
        });
        const queue = await world.queue();

        world.traffic(() => world.send(queue, world.sent % 2));
        await world.destroy(first);
        await world.flow();
    },
};

exports['a queue can subscribe right after start(), but only to one channel'] = {
    brokers: 1,
    async run(world, broker) {
        const publisher = await world.queue();
        const subscriber = world.createQueue('Subscriber');

        await subscriber.start();
        await subscriber.subscribe('News', world.receive);
        await world.subscribed(broker);
        world.traffic(() => world.publish(publisher));
        await world.flow();
        const error = await subscriber.subscribe('Other', () => {}).catch(reason => reason);

        world.check(
            'subscribing to a second channel rejects with a TypeError',
            error instanceof TypeError,
        );
    },
};

exports['subscriptions made before any broker exists receive events, once per subscribe() call'] = {
    brokers: 0,
    control: false,
    async run(world) {
        const queue = await world.queue();
        const counts = [0, 0];
        const [first, second] = counts.map((_, index) => () => (counts[index] += 1));

        await Promise.all(
            [first, second, second, world.receive].map(one => queue.subscribe('News', one)),
        );
        await world.subscribed(await world.fleet.add());
        await Promise.all(times(10, () => world.publish(queue)));
        await world.expectEqual('each subscription gets every event', () => counts, [10, 20]);
    },
};

exports['a subscription with two handlers survives a broker restart'] = {
    brokers: 1,
    async run(world, broker) {
        const queue = await world.queue();

        await queue.subscribe('News', () => world.fail('no event arrives after unsubscribe()'));
        await queue.unsubscribe();
        await queue.subscribe('News', world.receive);
        await queue.subscribe('News', () => {});
        await broker.kill();
        await broker.start();
        await world.subscribed(broker);
        world.traffic(() => world.publish(queue));
        await world.flow();
    },
};

exports['a queue that keeps sending for 2 s after destroy() delivers all that it accepts'] = {
    settleTimeout: 7000,
    async run(world, broker) {
        const queue = await world.queue();
        const refused = [];

        world.traffic(() => {
            const message = world.message();

            queue.send('Work', message, message.number % 2).catch(() => {
                refused.push(message.number);
                world.receive(message);
            });
        });
        await world.flow(20);
        await queue.stop();
        // Leave some messages unconfirmed when the queue is destroyed.
        await broker.call('CLIENT', 'PAUSE', 200, 'WRITE');
        await world.flow(5);
        const sentBefore = world.sent;

        await world.destroy(queue);
        await world.flow(200);
        world.stopTraffic();
        const sentAfter = times(world.sent - sentBefore, index => sentBefore + index + 1);

        await world.expectEqual(
            'a send is only refused by a core that forbids it after destroy()',
            () => refused,
            imqueue.canSendAfterDestroy ? [] : sentAfter,
        );
        await world.queue({ clusterManagers: [world.createManager()] });
    },
};

exports['overlapping start(), stop(), subscribe() and destroy() calls apply in order'] = {
    brokers: 1,
    async run(world, broker) {
        const queue = await world.queue();
        const brief = world.createQueue('Brief');

        brief.subscribe('News', world.receive);
        await world.destroy(brief);
        await Promise.all([
            queue.subscribe('News', () => {}),
            queue.subscribe('News', world.receive),
        ]);
        await world.publish(queue);
        await Promise.all([queue.stop(), queue.start(), queue.stop()]);
        await world.expectEqual(
            'the last stop() closes the reader',
            () => world.connections(broker, 'reader'),
            [],
        );
        await queue.start();
        await Promise.all([queue.stop(), queue.start()]);
        await world.send(queue);
    },
};
