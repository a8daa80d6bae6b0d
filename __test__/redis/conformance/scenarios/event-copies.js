'use strict';

// An event survives any one broker's fault, and arrives once and in order.

const { once } = require('node:events');

const { sum, times } = require('../../../../harness/helpers.js');
const { block, monotonicNow } = require('../../../../harness/wait.js');
const { TcpProxy } = require('../../../support/tcp-proxy.js');
const { onAll, scenario, useList } = require('./helpers.js');

/** Enough channels that each broker carries some originals and some spares. */
const CHANNELS = times(12, index => `News${index}`);

const addresses = brokers => brokers.map(({ host, port }) => ({ host, port }));

/** Starts one queue per channel, and checks that each channel's events arrive in order. */
async function subscribeToAll(world, options) {
    const subscribe = channel => {
        let last = 0;

        return world.createQueue(`Subscriber-${channel}`, options).subscribe(channel, event => {
            if (world.isControl) {
                return world.receiveEvent(event);
            }
            world.checkAbove('events arrive in order', event.number, last);
            last = event.number;
            return world.receive(event);
        });
    };

    await Promise.all(CHANNELS.map(subscribe));
}

/** Publishes 4,800 events per second, over all the channels. */
async function startPublishing(world) {
    const queue = await world.queue({ name: 'Publisher' });
    const publish = channel => queue.publish(world.message(), channel).catch(() => {});

    world.traffic(() => times(4, () => CHANNELS.forEach(publish)));
    await world.flow(500);
}

const FAULTS = {
    'is killed': async (world, broker) => {
        await broker.kill();
        await world.flow(3000);
    },
    'stalls for a second': async (world, broker) => {
        broker.freeze();
        await world.flow(5000);
        broker.resume();
    },
    'drops its subscribers': async (world, broker) => {
        for (let count = 0; count < 5; count += 1) {
            await broker.call('CLIENT', 'KILL', 'TYPE', 'pubsub');
            await world.flow(500);
        }
    },
};

for (const [fault, inject] of Object.entries(FAULTS)) {
    exports[`event copies: none is missed, repeated or reordered if a broker ${fault}`] = scenario(
        async (world, broker) => {
            await subscribeToAll(world);
            await startPublishing(world);
            await inject(world, broker);
            await world.flow(3000);
            world.checkEqual('no event fails', world.manager.stats().failures.events, 0);
        },
        { brokers: 3 },
    );
}

exports["event copies: none is missed if a broker's host dies"] = {
    async run(world) {
        const { announcer, broker, proxy } = await world.remoteBroker();

        await subscribeToAll(world);
        await world.connected([broker], 'subscription');
        await startPublishing(world);
        proxy.partition();
        announcer.abort();
        await world.flow(5000);
        world.stopTraffic();
        await world.expectEqual('every event arrives', () => world.lost, 0);
        await proxy.close();
    },
};

exports["event copies: a subscriber that can't reach one broker misses nothing"] = scenario(
    async (world, unreachable, ...others) => {
        const proxy = await TcpProxy.start(unreachable);
        const brokers = addresses([{ host: '127.0.0.1', port: proxy.port }, ...others]);
        const manager = world.createManager({ brokers, port: undefined });

        proxy.partition();
        world.defer(() => Promise.all([proxy.close(), manager.destroy()]));
        await subscribeToAll(world, { clusterManagers: [manager] });
        // With another subscriber, the publisher can't tell that one is missing.
        await Promise.all(
            CHANNELS.map(channel => world.createQueue(channel).subscribe(channel, () => {})),
        );
        await startPublishing(world);
    },
    { brokers: 3 },
);

exports['event copies: a subscriber that starts while a broker is full misses nothing'] = scenario(
    async (world, full) => {
        await Promise.all(
            CHANNELS.map(channel => world.createQueue(channel).subscribe(channel, () => {})),
        );
        await full.call('CONFIG', 'SET', 'maxmemory', 1);
        await subscribeToAll(world);
        await startPublishing(world);
    },
    { brokers: 3 },
);

exports['event copies: a stock subscriber gets one, and identical events all arrive'] = scenario(
    async world => {
        const [publisher, ours, stock] = [
            await world.queue({ name: 'Publisher' }),
            await world.queue({ name: 'Ours' }),
            await world.stockQueue('Stock'),
        ];
        const sent = [{ text: 'same' }, { text: 'same' }, 7, 'ends with a space ', null, 'last'];
        const received = { ours: [], stock: [] };

        await ours.subscribe('News', event => received.ours.push(event));
        await stock.subscribe('News', event => received.stock.push(event));
        for (const event of sent) {
            await publisher.publish(event, 'News');
        }
        await world.expectEqual('each arrives once', () => received, { ours: sent, stock: sent });
        await onAll(world, 'PUBLISH', 'imq:News', '"no ID"');
        await world.expectEqual(
            'events without an ID arrive once per broker',
            () => received.ours.slice(sent.length),
            times(3, () => 'no ID'),
        );
        await world.send(await world.queue());
    },
    { brokers: 3 },
);

exports["event copies: no channel name gets another channel's spares"] = scenario(async world => {
    const queue = await world.queue();
    const names = [
        'News:spare',
        'Newsspare',
        'News\xffspare',
        'News\ufffdspare',
        'News\udcffspare',
    ];

    for (const [index, name] of names.entries()) {
        await world.createQueue(`Other${index}`).subscribe(name, world.receive);
    }
    await queue.subscribe('News', world.receive);
    await world.publish(queue);
    await Promise.all(names.slice(0, 3).map(name => queue.publish(world.message(), name)));
});

exports['event copies: an oversized event counts once'] = scenario(
    async world => {
        const manager = world.createManager({ maxMessageBytes: 3_000_000 });
        const publisher = await world.queue({ clusterManagers: [manager], name: 'Publisher' });

        world.defer(() => manager.destroy());
        const queue = await world.queue();

        await queue.subscribe('News', world.receive);
        await publisher.publish({ text: 'x'.repeat(2_000_000) }, 'News');
        await world.publish(publisher);
        await world.expectEqual('the next event arrives', () => world.lost, 0);
        await queue.unsubscribe();
        world.checkEqual('stats() counts it', world.manager.stats().failures.tooLarge, 1);
    },
    { manager: { maxMessageBytes: 1_000_000 } },
);

exports['event copies: an ACL that forbids the spare channel only causes a warning'] = scenario(
    async world => {
        const rules = ['on', '>secret', '~*', '+@all', 'resetchannels', '&imq:News'];

        await onAll(world, 'ACL', 'SETUSER', 'narrow', ...rules);
        const queue = await world.queue({ password: 'secret', username: 'narrow' });

        await queue.subscribe('News', world.receive);
        for (let count = 0; count < 20; count += 1) {
            await queue.publish(world.message(), 'News');
        }
        await world.expectEqual('every event arrives', () => world.lost, 0);
        world.checkEqual('there is one warning', world.warnings.length, 1);
        world.checkMatch('it names the cause', world.warnings, /spare channel.*commandForbidden/);
    },
);

exports['event copies: publishFanOut reaches a broker that stalls, and we drop the extras'] =
    scenario(async (world, stalled, other) => {
        const manager = useList(world, addresses([stalled, other]));
        const queue = await world.queue({ publishFanOut: true });
        const text = 'x'.repeat(10_000);

        world.defer(() => manager.destroy());
        await queue.subscribe('News', world.receive);
        stalled.freeze();
        setTimeout(() => stalled.resume(), 250);
        for (let count = 0; count < 1000; count += 1) {
            await queue.publish({ ...world.message(), text }, 'News');
        }
        await world.expectEqual(
            'both brokers get every event',
            () => Promise.all([stalled, other].map(broker => world.count(broker, 'publish'))),
            [1000, 1000],
        );
    });

/** What a saturated process's loops await between their computations. */
const STEPS = {
    'publish()': ({ queue }) => queue.publish({}, 'Other'),
    'send()': ({ queue }) => queue.send('Unread', {}),
    'a call': ({ client }) => client.double(1),
};

for (const [name, step] of Object.entries(STEPS)) {
    exports[`event copies: a subscriber keeps up beside loops that await ${name} and compute`] =
        scenario(async world => {
            await world.serviceProcess();
            const [queue, client] = [await world.queue(), await world.client()];
            const end = monotonicNow() + 30_000;
            const steps = times(16, () => 0);
            let firstAt;

            await queue.subscribe('News', event => {
                firstAt ??= sum(steps);
                world.receive(event);
            });
            const publisher = world.process(
                `await queue.start();
                await Promise.all(Array.from({ length: 20000 }, (_, index) => queue.publish({ number: index + 1 }, 'News')));
                await queue.destroy();
                await manager.destroy();`,
                {},
            );
            const exited = once(publisher, 'exit');

            times(20_000, () => world.message());
            await Promise.all(
                times(steps.length, async index => {
                    while (world.lost > 0 && monotonicNow() < end) {
                        await step({ client, queue });
                        block(2);
                        steps[index] += 1;
                    }
                }),
            );
            // At 64 events per turn, each loop would take over 300 steps.
            world.checkBelow('steps per loop', (sum(steps) - firstAt) / steps.length, 100);
            await exited;
        });
}
