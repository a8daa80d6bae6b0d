'use strict';

// Spare copies never cost a subscriber an event, however far behind it is.

const { execFileSync } = require('node:child_process');

const { sum, times } = require('../../../../harness/helpers.js');
const { sleep } = require('../../../../harness/wait.js');
const { freePort } = require('../../../support/ports.js');
const { SharedLink } = require('../../../support/shared-link.js');
const { TcpProxy } = require('../../../support/tcp-proxy.js');
const { MB, onAll, scenario } = require('./helpers.js');

const SPARE_CHANNELS = ['PUBSUB', 'CHANNELS', 'imq:News*spare'];

const channelNames = count => times(count, index => `News${index}`);

/** How many spare channels have a subscriber, over all brokers. */
const spares = async world => (await onAll(world, ...SPARE_CHANNELS)).flat().length;

/**
 * Creates a manager that reaches the brokers through proxies, while the world's own manager still
 * reaches them directly. `announce()` adds a local port to its fleet.
 */
async function behindProxies(world, link, managerOptions) {
    const port = await freePort();
    const manager = world.createManager({ ...managerOptions, port });
    const announce = target =>
        world.announce(target, { destinations: [`127.255.255.255:${port}`] });
    const proxies = await Promise.all(world.fleet.brokers.map(broker => TcpProxy.start(broker)));

    for (const proxy of proxies) {
        Object.assign(proxy, link);
        world.defer(() => proxy.close());
        await announce(proxy.port);
    }
    world.defer(() => manager.destroy());
    return { announce, options: { clusterManagers: [manager] }, proxies };
}

/** Subscribes to each channel on every broker, and passes the events to `observe` as well. */
async function subscribe(world, channels, options, observe = () => {}) {
    const receive = world.isControl ? world.receiveEvent : world.receive;
    const subscribeTo = channel =>
        world.createQueue(`Subscriber-${channel}`, options).subscribe(channel, event => {
            observe(channel, event);
            receive(event);
        });
    const subscriptions = async () =>
        sum(
            (await onAll(world, 'PUBSUB', 'NUMSUB', ...channels.map(name => `imq:${name}`)))
                .flat()
                .filter(Number.isInteger),
        );

    await Promise.all(channels.map(subscribeTo));
    await world.expectEqual(
        'every subscription opens',
        subscriptions,
        channels.length * world.fleet.brokers.length,
    );
}

/** Returns a function that publishes an event with this many bytes of text. */
async function startPublisher(world, bytes) {
    const queue = await world.queue({ name: 'Publisher' });
    const text = 'x'.repeat(bytes);

    return channel =>
        queue
            .publish({ ...world.message(), text }, channel)
            .catch(error => world.fail('no event fails', error.code));
}

exports["lagging subscribers: events that fill three quarters of a subscriber's link all arrive"] =
    {
        brokers: 3,
        async run(world) {
            const link = { sharedDownlink: new SharedLink(12.5 * MB) };

            await subscribe(world, ['News'], (await behindProxies(world, link)).options);
            const publish = await startPublisher(world, 920_000);

            for (let count = 0; count < 200; count += 1) {
                await Promise.all([publish('News'), sleep(100)]);
            }
        },
    };

exports['lagging subscribers: one on a slow link leaves the spares until it has caught up'] =
    scenario(
        async world => {
            const sharedDownlink = new SharedLink(2 * MB);
            const { options, proxies } = await behindProxies(world, { sharedDownlink });

            await subscribe(world, ['News'], options);
            const publish = await startPublisher(world, 18_000);

            world.checkEqual('it starts with every spare', await spares(world), 3);
            const startedAt = performance.now();

            // Makes up for late timers, since the link only fills at the full 100 events a second.
            world.traffic(() => {
                const due = Math.floor((performance.now() - startedAt) / 10);

                times(due - world.sent, () => publish('News'));
            });
            await world.expectEqual('it leaves the spares', () => spares(world), 0, 20_000);
            sharedDownlink.rate = Infinity;
            await world.expectEqual('it returns to them', () => spares(world), 3, 30_000);
            world.stopTraffic();
            await world.expectEqual('every event arrives', () => world.lost, 0);

            // One of these brokers carries the originals.
            for (const proxy of proxies) {
                proxy.partition();
                await publish('News');
                await world.expectEqual("it survives a broker's fault again", () => world.lost, 0);
                proxy.heal();
            }
        },
        { brokers: 3 },
    );

const FAULTS = {
    slow: proxy => (proxy.downlink = 20_000),
    dead: proxy => proxy.partition(),
};

for (const [fault, inject] of Object.entries(FAULTS)) {
    exports[`lagging subscribers: one keeps its spares if only one broker's link is ${fault}`] =
        scenario(
            async (world, _, ...healthy) => {
                // Enough channels that each broker carries some originals and some spares.
                const channels = channelNames(12);
                const { options, proxies } = await behindProxies(world);

                await subscribe(world, channels, options);
                const publish = await startPublisher(world, 10_000);

                inject(proxies[0]);
                world.traffic(() => publish(channels[world.sent % channels.length]));
                await world.flow(700);
                world.stopTraffic();
                await world.expectEqual('every event arrives', () => world.lost, 0);
                for (const broker of healthy) {
                    const kept = await broker.call(...SPARE_CHANNELS);

                    world.checkEqual('it has every spare', kept.length, channels.length);
                    world.checkEqual('it never left', await world.count(broker, 'unsubscribe'), 0);
                }
                proxies[0].close();
            },
            { brokers: 3 },
        );
}

exports['lagging subscribers: a blocked one holds 80 MB from three brokers, without spares'] = {
    brokers: 3,
    async run(world, ...brokers) {
        await subscribe(world, ['News']);
        const publisher = world.script(
            `const { Redis } = require(${JSON.stringify(require.resolve('ioredis'))});
            const { sleep, waitFor } = require(${JSON.stringify(require.resolve('../../../../harness/wait.js'))});
            const clients = ${JSON.stringify(brokers.map(({ port }) => port))}.map(port => new Redis(port, '127.0.0.1'));
            const text = 'x'.repeat(100000);

            await queue.start();
            // Core's manager has no ready().
            await (manager.ready?.() ?? waitFor(() => queue.imqs.length === clients.length));
            await queue.start();
            for (const one of messages) await Promise.all([queue.publish({ ...one, text }, 'News'), sleep(5)]);
            const spares = await Promise.all(clients.map(client => client.call(...${JSON.stringify(SPARE_CHANNELS)})));

            process.stdout.write(String(spares.flat().length), () => process.exit());`,
            { kind: world.kind, messages: times(800, () => world.message()) },
        );
        // This blocks the event loop until everything is published.
        const sparesAtEnd = execFileSync(process.execPath, ['--eval', publisher], {
            encoding: 'utf8',
            timeout: 60_000,
        });

        world.checkEqual('it leaves the spares', sparesAtEnd, '0');
        await world.expectEqual('every event arrives', () => world.lost, 0);
        if (!world.isControl) {
            await world.expectEqual('it returns to the spares', () => spares(world), 3, 30_000);
        }
    },
};

exports['lagging subscribers: events stay in order when two brokers join together'] = scenario(
    async world => {
        // Enough channels that some prefer both of the new brokers.
        const channels = channelNames(24);
        const latest = new Map();
        // A busy machine can add to the lag, and an early event only waits for `slowAfter`.
        const patient = { routing: { slowAfter: 3000 } };
        const { announce, options } = await behindProxies(world, { latency: 130 }, patient);
        const joining = await Promise.all(times(2, () => world.fleet.add({ announce: false })));
        const late = [];

        await Promise.all(joining.map(({ port }) => announce(port)));
        await subscribe(world, channels, options, (channel, { number }) => {
            if (number < latest.get(channel)) {
                late.push(number);
            } else {
                latest.set(channel, number);
            }
        });
        const queue = await world.queue({
            brokers: world.fleet.brokers.slice(0, 2),
            name: 'Publisher',
            publishSettleTime: 500,
        });
        let tick = 0;

        world.traffic(
            () =>
                tick++ % 3 === 0 && channels.forEach(name => queue.publish(world.message(), name)),
        );
        // A broker that's found during the publisher's startup doesn't count as new.
        await world.flow(1500);
        await Promise.all(joining.map(broker => broker.announce()));
        for (const broker of joining) {
            await world.expectAbove(
                'channels move to the new broker',
                () => world.count(broker, 'publish'),
                800,
                30_000,
            );
        }
        await world.settle(5000);
        world.checkEqual('no event is overtaken', late, []);
    },
);
