'use strict';

// Healthy brokers behind links that are too slow for the traffic.

const { startSlowLink } = require('../../../support/slow-link.js');

const MBIT = 125_000;

async function brokerBehindSlowLink(world, rate) {
    const broker = await world.fleet.add({ announce: false });
    const link = await startSlowLink(broker, { uplink: rate });

    world.defer(link.close);
    await world.announce(link.port);
    return broker;
}

/**
 * Starts a sender behind slow links, and fails the scenario if a send does. `count()` collects the
 * messages directly from the brokers, and returns whether all have arrived. `isStored()` only looks.
 */
async function overSlowLinks(world, rates) {
    const brokers = await Promise.all(rates.map(rate => brokerBehindSlowLink(world, rate)));
    const queue = await world.queue({ brokers, name: 'Sender' });

    return {
        queue,
        send: bytes =>
            queue.send('Work', { ...world.message(), text: 'x'.repeat(bytes) }, 0, error =>
                world.fail('every send succeeds', error.message),
            ),
        async isStored() {
            const lengths = brokers.map(broker => broker.call('LLEN', 'imq:Work'));

            return (await Promise.all(lengths)).some(length => length > 0);
        },
        async count() {
            // Pop one message per script, since reading them all would block Redis for seconds.
            const script = `local packet = redis.call('RPOP', KEYS[1])
                return packet and tonumber(packet:match('"number":(%d+)'))`;

            for (const broker of brokers) {
                for (let number; (number = await broker.call('EVAL', script, 1, 'imq:Work'));) {
                    world.receive({ number });
                }
            }
            return world.lost === 0;
        },
    };
}

exports['slow links: leases are acknowledged even if a round trip exceeds readTimeout'] = {
    brokers: 0,
    control: false,
    manager: { routing: { readTimeout: 100 } },
    async run(world) {
        const { broker, proxy } = await world.remoteBroker();

        await world.queue({ brokers: [broker], safeDelivery: true });
        proxy.latency = 300;
        for (let round = 0; round < 3; round += 1) {
            await world.push(broker, 2);
            await world.expect('the messages are handled', () => world.lost === 0);
        }
        await world.expectEqual('no lease is left', () => broker.call('KEYS', '*:worker:*'), []);
        proxy.latency = 0;
    },
};

for (const atLeastOnce of [false, true]) {
    const inThisMode = run => ({
        brokers: 0,
        control: !atLeastOnce,
        manager: atLeastOnce ? { atLeastOnce } : {},
        run,
        settleTimeout: 0,
    });
    const mode = atLeastOnce ? ', with atLeastOnce' : '';

    exports[`slow links: destroy() waits until 400 messages of 100 kB are written${mode}`] =
        inThisMode(async world => {
            const { count, queue, send } = await overSlowLinks(world, [20 * MBIT, 20 * MBIT]);

            for (let sent = 0; sent < 400; sent += 1) {
                await send(100_000);
            }
            await world.destroy(queue, 30_000);
            await count();
        });

    exports[`slow links: a burst of 1 MB messages arrives over links of different speeds${mode}`] =
        inThisMode(async world => {
            const { count, send } = await overSlowLinks(world, [25 * MBIT, 8 * MBIT]);

            await Promise.all(Array.from({ length: 30 }, () => send(1_000_000)));
            await world.expect('all messages arrive', count, 30_000);
        });

    exports[`slow links: a 16 MB message arrives without being resent${mode}`] = inThisMode(
        async world => {
            const rates = [16 * MBIT, 16 * MBIT];
            const { count, isStored, queue, send } = await overSlowLinks(world, rates);

            await send(16_000_000);
            await world.expect('the message arrives', isStored, 30_000);
            if (!world.isControl) {
                world.checkEqual(
                    'nothing is redelivered',
                    world.manager.stats().outbox.redelivered,
                    0,
                );
            }
            // On a busy machine, collecting a message this large can block Redis for over a second,
            // and the sender rightly treats that broker as hung. So stop the sender first.
            await world.destroy(queue);
            await count();
        },
    );
}

exports['send() applies backpressure when too much data is unsent'] = {
    brokers: 0,
    control: false,
    async run(world) {
        const { count, send } = await overSlowLinks(world, [200 * MBIT]);

        for (let sent = 0; sent < 60; sent += 1) {
            await send(1_000_000);
        }
        const stored = await world.fleet.brokers[0].call('LLEN', 'imq:Work');

        world.checkAbove('most messages are stored by the last send()', stored, 35);
        await world.expect('all messages arrive', count, 30_000);
    },
};
