'use strict';

// Event ordering and delivery, and bursts that mustn't monopolize the event loop.

const { Redis } = require('ioredis');

const { sum, times } = require('../../../../harness/helpers.js');
const { block, sleep } = require('../../../../harness/wait.js');
const { scenario } = require('./helpers.js');

/** Two full batches, doubled to allow for more that arrive during the turn. */
const MAX_CALLBACKS_PER_TURN = 256;

/** Returns a callback that blocks for 1 ms, and fails if it runs too often between timers. */
function slowCallback(world) {
    let count = 0;
    const timer = setInterval(() => (count = 0), 1);

    world.defer(() => clearInterval(timer));
    return () => {
        block(1);
        world.checkAtMost('timers run between batches', ++count, MAX_CALLBACKS_PER_TURN);
    };
}

async function subscribeInOrder(world) {
    const queue = await world.queue();
    let last = 0;

    await queue.subscribe('News', event => {
        world.checkEqual('events arrive in order', event.number, ++last);
        world.receive(event);
    });
    return queue;
}

exports['events: a new subscriber covers the whole fleet once subscribe() resolves'] = scenario(
    async world => {
        const late = await world.fleet.add({ announce: false });

        await world.announce(late.port, { interval: 1 });
        const queue = world.createQueue('Work', { clusterManagers: [world.createManager()] });

        await queue.start();
        await queue.subscribe('News', world.receive);
        for (const broker of world.fleet.brokers) {
            await broker.call('PUBLISH', 'imq:News', JSON.stringify(world.message()));
        }
    },
    { brokers: 1 },
);

exports['events: order is preserved when a broker pauses briefly'] = scenario(
    async (world, ...brokers) => {
        const queue = await subscribeInOrder(world);

        world.traffic(() => world.publish(queue));
        for (const broker of [...brokers, ...brokers]) {
            broker.freeze();
            await world.flow(10);
            broker.resume();
            await world.flow(5);
        }
    },
    // On a busy machine, a pause could exceed the default of 300 ms and move the channel.
    { manager: { routing: { slowAfter: 5000 } } },
);

exports['events: a subscriber reports a broker that dies, but not one that leaves'] = scenario(
    async (world, leaving, dying) => {
        const queue = await subscribeInOrder(world);
        const cuts = () => world.manager.stats().failures.interruptedSubscriptions;

        await leaving.leave();
        await world.expectEqual(
            'the broker is leaving',
            () => world.manager.stats().brokers[leaving.address].state,
            'leaving',
        );
        await leaving.stop();
        await world.dropped(leaving);
        await dying.kill();
        await world.dropped(dying);
        world.checkEqual('one interruption is counted', cuts(), 1);
        await world.publish(queue);
    },
    { brokers: 3 },
);

exports["events: an unconfirmed event isn't published again on another broker"] = scenario(
    async (world, ...brokers) => {
        const queue = await subscribeInOrder(world);
        const originals = new Map(brokers.map(broker => [broker, 0]));

        // Like a stock subscriber, these only see an event's first copy.
        for (const broker of brokers) {
            const client = new Redis(broker.port, broker.host);

            world.defer(() => client.disconnect());
            client.on('message', () => originals.set(broker, originals.get(broker) + 1));
            await client.subscribe('imq:News');
        }
        await world.publish(queue);
        await world.expectEqual('the first event arrives', () => sum([...originals.values()]), 1);
        const [used, spare] = originals.get(brokers[0]) ? brokers : brokers.toReversed();

        // Redis holds the command without replying, while the broker's heartbeats continue.
        await used.call('CLIENT', 'PAUSE', 60_000, 'WRITE');
        await world.resolves('publish()', world.publish(queue), 2000);
        await world.expectEqual('the spare copy arrives', () => world.lost, 0);
        await world.expectMatch('the first is logged', () => world.warnings, /brokerSkipped/);
        world.checkEqual('stock subscribers get no second copy', originals.get(spare), 0);
        await used.call('CLIENT', 'UNPAUSE');
    },
);

exports["events: a burst doesn't hold up timers or calls"] = scenario(
    async (world, broker) => {
        const queue = await world.queue();
        const client = await world.client();
        const work = slowCallback(world);
        const events = times(3000, () => JSON.stringify(world.message()));

        await world.service();
        await queue.subscribe('News', event => (work(), world.receive(event)));
        await broker.call(
            'EVAL',
            'for _, event in ipairs(ARGV) do redis.call("PUBLISH", "imq:News", event) end',
            0,
            ...events,
        );
        await world.call(client);
        world.checkAbove('the call returns while many events are still waiting', world.lost, 1000);
        await queue.unsubscribe();
        world.checkEqual('unsubscribe() delivers the rest first', world.lost, 0);
    },
    { brokers: 1 },
);

exports["events: a burst doesn't stall timers if handlers do their work after an await"] = scenario(
    async (world, broker) => {
        const work = slowCallback(world);
        const events = times(2000, () => JSON.stringify(world.message()));
        const script =
            'for _, event in ipairs(ARGV) do redis.call("PUBLISH", "imq:News", event) end';

        await (
            await world.queue()
        ).subscribe('News', async event => {
            world.receive(await event);
            work();
        });
        await broker.call('EVAL', script, 0, ...events);
    },
    { brokers: 1 },
);

exports["a burst of replies doesn't stall the event loop"] = scenario(async world => {
    const work = slowCallback(world);

    // The replies only come in a burst if the service reads the calls in batches.
    await world.serviceProcess({ readBatchSize: 64 });
    const client = await world.client();

    await Promise.all(times(3000, () => world.call(client).then(work)));
});

exports['events: with heartbeats every 10 seconds, a new process waits for the whole fleet'] =
    scenario(
        async world => {
            const brokers = [
                await world.fleet.add({ announce: false }),
                await world.fleet.add({ announce: false }),
            ];
            const announce = ({ port }) => world.announce(port, { interval: 10, name: 'slow' });
            const start = name =>
                world.createQueue(name, {
                    clusterManagers: [world.createManager({ name: 'slow' })],
                });
            const [subscriber, publisher] = [start('Subscriber'), start('Publisher')];
            const subscribed = subscriber.subscribe('News', world.receive);
            const early = publisher.publish({}, 'Other');
            const countChannels = async broker =>
                (await broker.call('PUBSUB', 'CHANNELS', 'imq:News')).length;

            // Worst case: the process starts after missing each broker's last heartbeat.
            await sleep(3000);
            await announce(brokers[0]);
            await world.resolves('an early publish()', early);
            const late = sleep(5000).then(() => announce(brokers[1]));

            await subscribed;
            world.checkEqual(
                'both brokers have the subscription',
                await Promise.all(brokers.map(countChannels)),
                [1, 1],
            );
            world.checkNoMatch('no publish fails', world.warnings, /publishFailed/);
            await late;
            await world.publish(publisher);
        },
        { brokers: 1 },
    );
