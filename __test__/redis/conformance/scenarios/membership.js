'use strict';

// Brokers joining, leaving, crashing and restarting.

const imqueue = require('../../../../harness/imqueue.js');
const { sleep } = require('../../../../harness/wait.js');
const { LAPSE_MS } = require('../world.js');

/** Enough messages, at 10 ms each, to outlast a lapse. */
const PAST_LAPSE = (1.5 * LAPSE_MS) / 10;

async function startTraffic(world, options) {
    const queue = await world.queue(options);

    world.traffic(() => world.send(queue));
    await world.flow();
    return queue;
}

exports['a broker that joins starts receiving messages'] = {
    async run(world) {
        await startTraffic(world);
        await world.used(await world.fleet.add());
    },
};

for (const safeDelivery of [false, true]) {
    exports[
        `a leaving broker is read but not written to until it returns (safeDelivery: ${safeDelivery})`
    ] = {
        async run(world, broker) {
            await startTraffic(world, { safeDelivery, safeDeliveryTtl: 60_000 });
            await broker.leave();
            // Core's manager doesn't expose its brokers.
            if (!world.isControl) {
                await world.expectEqual(
                    'the broker is leaving',
                    () => world.manager.stats().brokers[broker.address].state,
                    'leaving',
                );
            }
            await world.flow(10);
            await world.push(broker, 200);
            const writes = await world.count(broker);

            await world.flow(PAST_LAPSE);
            world.checkEqual('the broker gets no more writes', await world.count(broker), writes);
            await world.expectEqual(
                'the broker is still read',
                () => broker.call('LLEN', 'imq:Work'),
                0,
            );
            await broker.announce();
            await world.used(broker);
        },
    };
}

exports['stop() also stops reading from a leaving broker'] = {
    async run(world, broker) {
        const queue = await world.queue();

        await broker.leave();
        await queue.stop();
        await world.push(broker, 20);
        await world.expectEqual('the reader closes', () => world.connections(broker, 'reader'), []);
        world.checkEqual('nothing is read', world.lost, 20);
        await broker.announce();
        await queue.start();
    },
};

exports['the only broker stays in use if it announces "down" but keeps running'] = {
    brokers: 1,
    settleTimeout: 6000,
    async run(world, broker) {
        await startTraffic(world);
        await broker.leave();
        await world.flow();
    },
};

exports['a healthy broker without heartbeats is still read, but only written to as a last resort'] =
    {
        async run(world, broker, other) {
            await startTraffic(world);
            await broker.silence();
            await world.flow(PAST_LAPSE);
            const writes = await world.count(broker);

            await world.flow(50);
            // A process that starts now would never discover this broker, so don't write to it.
            world.checkEqual('the broker gets no more writes', await world.count(broker), writes);
            await world.push(broker, 20);
            await world.expectEqual(
                'the broker is still read',
                () => broker.call('LLEN', 'imq:Work'),
                0,
            );
            await other.stop();
            await world.used(broker);
        },
    };

exports['a client deployed while one sidecar is down gets all its replies'] = {
    brokers: 3,
    async run(world, broker) {
        await world.service();
        await broker.silence();
        await world.expectEqual('the broker lapses', () => world.manager.servers?.length ?? 2, 2);
        // Core's manager doesn't expose its brokers, so the control has to sleep.
        await (world.isControl && sleep(1.5 * LAPSE_MS));
        const client = await world.client({ clusterManagers: [world.createManager()] });

        world.traffic(() => world.call(client));
        await world.flow(120);
    },
};

exports["an unrelated Redis that takes over a dead broker's address isn't used"] = {
    inFlight: 6,
    manager: { aliveTimeoutCorrection: 5000 },
    async run(world, broker) {
        await startTraffic(world);
        await broker.kill();
        await broker.start({ announce: false });
        const late = world.createQueue('Late');

        await late.start();
        world.traffic(() => world.send(late));
        await world.flow(400);
        world.checkEqual('it gets no writes', await world.count(broker), 0);
        world.checkEqual('no queue stays connected to it', await world.connections(broker), []);
    },
};

exports['a client created right after a broker dies starts and gets its replies'] = {
    manager: { aliveTimeoutCorrection: 5000 },
    async run(world, broker) {
        await world.service();
        await broker.kill();
        const client = world.createClient();

        await new Promise(setImmediate);
        await world.resolves('start()', client.start());
        await world.resolves(
            'subscribe()',
            client.subscribe(() => {}),
        );
        world.traffic(() => world.call(client));
        await world.flow(100);
    },
};

for (const [brokers, which] of [
    [2, 'a broker'],
    [1, 'the only broker'],
]) {
    for (const [method, how] of [
        ['kill', 'crashes'],
        ['stop', 'shuts down'],
    ]) {
        exports[`traffic resumes each time ${which} ${how} and restarts`] = {
            brokers,
            inFlight: method === 'kill' ? 18 : 0,
            async run(world, broker) {
                await startTraffic(world);
                const handlers = process.listenerCount('SIGTERM');

                for (let round = 0; round < 3; round += 1) {
                    await broker[method]();
                    await world.flow(round * 30);
                    await broker.start();
                    await world.used(broker);
                    if (!world.isControl) {
                        // The broker has no disk, so the next round would lose whatever is left.
                        await world.expectAtMost(
                            'the backlog clears',
                            () => world.lost,
                            method === 'kill' ? 6 * (round + 1) : 0,
                        );
                    }
                }
                world.checkAtMost(
                    'no signal listener is leaked',
                    process.listenerCount('SIGTERM'),
                    handlers,
                );
            },
        };
    }
}

exports["a broker that's both announced and in the cluster option stays usable"] = {
    async run(world, broker, other) {
        await startTraffic(world, { cluster: [{ host: broker.host, port: broker.port }] });
        await other.stop();
        await world.flow(100);
        // Core handles that entry itself, and 2.x leaks connections.
        world.hasStockQueue = true;
    },
};

exports['a broker is read again after its host reboots without closing connections'] = {
    brokers: 1,
    async run(world) {
        const { announcer, broker, proxy } = await world.remoteBroker();

        await world.queue();
        await world.connected([broker], 'reader');
        announcer.abort();
        proxy.reboot();
        await broker.kill();
        await broker.start({ announce: false });
        await world.announce(proxy.port);
        await world.push(broker, 20);
    },
};

exports['an unrelated Redis that takes over an address with half-open connections gets no writes'] =
    {
        brokers: 1,
        inFlight: 6,
        manager: { aliveTimeoutCorrection: 5000 },
        async run(world) {
            const { announcer, broker, proxy } = await world.remoteBroker();

            await startTraffic(world);
            announcer.abort();
            await world.flow(10);
            proxy.reboot();
            proxy.partition();
            await broker.kill();
            await broker.start({ announce: false });
            proxy.heal();
            await world.flow(200);
            world.checkEqual('it gets no writes', await world.count(broker), 0);
        },
    };

exports['a broker that hangs and lapses is used again once it recovers'] = {
    async run(world, broker) {
        const queue = await world.queue();

        await queue.subscribe('News', world.receiveEvent);
        broker.freeze();
        await broker.silence();
        await world.dropped(broker);
        await world.resolves('publish()', queue.publish(world.message(), 'News'));
        world.traffic(() => world.send(queue));
        broker.resume();
        await broker.announce();
        await world.used(broker);
    },
};

exports['unsubscribe() and destroy() resolve while a broker hangs'] = {
    async run(world, broker) {
        const queue = await world.queue();

        await world.queue({ name: 'Other' });
        await queue.subscribe('News', world.receiveEvent);
        await world.publish(queue);
        // Redis replies to PUBLISH before writing to subscribers. One more round trip ensures that
        // the event is out.
        await broker.call('PING');
        broker.freeze();
        await world.resolves('unsubscribe()', queue.unsubscribe());
        await world.destroy(queue);
    },
};

exports['a queue that send() started implicitly keeps reading after a broker restart'] = {
    brokers: 1,
    async run(world, broker) {
        await world.send(world.createQueue());
        await world.expect('the queue reads its own message', () => world.lost === 0);
        await broker.kill();
        await broker.start();
        await world.push(broker, 10);
    },
};

exports['a queue stopped while it has no brokers stays stopped when one returns'] = {
    brokers: 1,
    async run(world, broker) {
        const queue = await world.queue();

        await broker.stop();
        await world.dropped(broker);
        await queue.stop();
        await broker.start();
        await world.send(queue);
        await world.expect('the message stays in Redis', () => broker.call('LLEN', 'imq:Work'));
        await queue.start();
    },
};

exports['a plain RedisQueue keeps working when a shared broker restarts unannounced'] = {
    brokers: 1,
    async run(world, broker) {
        const { host, port } = broker;

        await world.queue({ name: 'Managed' });
        const plain = await world.queue({
            host,
            port,
            Queue: imqueue.core.RedisQueue,
            safeDelivery: true,
        });

        plain.on('error', () => {});
        await broker.kill();
        await broker.start({ announce: false });
        await world.push(broker, 10);
        await world.connected([broker], 'writer');
        // Core 2.x leaves its reader open.
        world.defer(() => broker.kill());
    },
};
