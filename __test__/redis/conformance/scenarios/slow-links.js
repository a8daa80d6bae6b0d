'use strict';

// All brokers are healthy, but traffic exceeds their bandwidth.

const { startSlowLink } = require('../../../helpers/slow-link.js');

const MBIT = 125_000;

async function brokerBehindSlowLink(world, rate) {
    const broker = await world.fleet.add({ announce: false });
    const link = await startSlowLink(broker, rate);

    world.defer(link.close);
    await world.announce(link.port);
    return broker;
}

/** Returns a started queue, whose errors are problems. Its consumer is beside the brokers. */
async function overSlowLinks(world, rates) {
    const brokers = await Promise.all(rates.map(rate => brokerBehindSlowLink(world, rate)));
    const queue = await world.queue({ brokers, name: 'Sender' });

    return {
        queue,
        send: bytes =>
            queue.send('Work', { ...world.message(), text: 'x'.repeat(bytes) }, 0, error =>
                world.check(`no ${error.message}`, false),
            ),
        async count() {
            // One message per script. Reading them all at once would block Redis for seconds.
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

exports['slow links: leases end although a round trip takes longer than readTimeout'] = {
    brokers: 0,
    control: false,
    manager: { routing: { readTimeout: 100 } },
    async run(world) {
        const { broker, proxy } = await world.remoteBroker();

        await world.queue({ brokers: [broker], safeDelivery: true });
        proxy.latency = 300;
        for (let round = 0; round < 3; round += 1) {
            await world.push(broker, 2);
            await world.expect('they are handled', () => world.lost === 0);
        }
        await world.expect(
            'no lease stays',
            async () => (await broker.call('KEYS', '*:worker:*')).length === 0,
        );
        proxy.latency = 0;
    },
};

for (const atLeastOnce of [false, true]) {
    const scenario = run => ({
        brokers: 0,
        control: !atLeastOnce,
        manager: atLeastOnce ? { atLeastOnce } : {},
        run,
        settleTimeout: 0,
    });
    const mode = atLeastOnce ? ', with atLeastOnce' : '';

    exports[`slow links: 400 messages of 100 kB, then destroy()${mode}`] = scenario(async world => {
        const { count, queue, send } = await overSlowLinks(world, [20 * MBIT, 20 * MBIT]);

        for (let sent = 0; sent < 400; sent += 1) {
            await send(100_000);
        }
        await world.destroy(queue, 30_000);
        await count();
    });

    exports[`slow links: 30 messages of 1 MB at once, and one link is much slower${mode}`] =
        scenario(async world => {
            const { count, send } = await overSlowLinks(world, [25 * MBIT, 8 * MBIT]);

            await Promise.all(Array.from({ length: 30 }, () => send(1_000_000)));
            await world.expect('all arrive', count, 30_000);
        });

    exports[`slow links: one message of 16 MB${mode}`] = scenario(async world => {
        const { count, send } = await overSlowLinks(world, [16 * MBIT, 16 * MBIT]);

        await send(16_000_000);
        await world.expect('it arrives', count, 30_000);
        world.check('one write', world.isControl || world.manager.stats().outbox.redelivered === 0);
    });
}

exports['send() waits while too much is unsent'] = {
    brokers: 0,
    control: false,
    async run(world) {
        const { count, send } = await overSlowLinks(world, [200 * MBIT]);

        for (let sent = 0; sent < 60; sent += 1) {
            await send(1_000_000);
        }
        const stored = await world.fleet.brokers[0].call('LLEN', 'imq:Work');

        world.check('most of it has left', stored > 35);
        await world.expect('all arrive', count, 30_000);
    },
};
