'use strict';

// The `skipLateCalls` option and the totals in `stats().queues`. See
// __test__/system/stress/overload.quiet.spec.js for full surges.

const { randomUUID } = require('node:crypto');

const { times } = require('../../../../harness/helpers.js');
const { decode } = require('../../../../lib/queue/packet.js');
const { block, sleep } = require('../../../../harness/wait.js');
const { SAFE, leases, scenario } = require('./helpers.js');

const TIMEOUT_MS = 300;
const SKIPPING = { skipLateCalls: true };

const statsOf = (world, name = 'Work') => world.manager.stats().queues[name] ?? {};

/** Returns a request that looks 30 s old, as if its client's clock were behind ours. */
const oldRequest = (message, more) =>
    JSON.stringify({
        id: randomUUID(),
        message: { ...message, from: 'Caller-1:client', method: 'work' },
        from: 'Caller-1:client',
        sentAt: Date.now() - 30_000,
        timeout: TIMEOUT_MS,
        ...more,
    });

for (const [name, manager, options] of [
    ['by default', {}, {}],
    ['with atLeastOnce and concurrency', { concurrency: 3, atLeastOnce: true }, {}],
    ['with useGzip', {}, { useGzip: true }],
    ['with compressAbove', {}, { compressAbove: 1 }],
]) {
    exports[`late calls: skipping leaves nothing behind and spares delayed calls, ${name}`] =
        scenario(
            async world => {
                const { rpc } = require('../../../../harness/imqueue.js');
                const client = await world.client({ ...options, callTimeout: TIMEOUT_MS });
                const beforeCall = ({ args: [number] }) => world.receive({ number });

                // Calls have no deadline before the first connection.
                await world.manager.ready();
                times(50, () => client.double(-1).catch(() => {}));
                client.double(world.message().number, new rpc.IMQDelay(50)).catch(() => {});
                // Let the calls age past their timeout.
                await sleep(2 * TIMEOUT_MS);
                await world.service({ ...options, beforeCall });
                await world.expectEqual(
                    'the late calls are skipped',
                    () => statsOf(world, 'Calculator').skipped,
                    50,
                );
                await world.expectEqual(
                    'the delayed call runs',
                    () => statsOf(world, 'Calculator').handled,
                    1,
                );
                await world.expectEqual('no lease is left', () => leases(world), []);
                await world.expectEqual(
                    'the outbox empties',
                    () => world.manager.stats().outbox.messages,
                    0,
                );
                world.checkEqual(
                    'lateCallsSkipped is logged once',
                    world.warnings.filter(line => line.endsWith('[lateCallsSkipped]')).length,
                    1,
                );
            },
            { manager: { ...SKIPPING, ...manager } },
        );
}

exports['late calls: they run without skipLateCalls, and stats() shows how long they waited'] =
    scenario(async (world, broker) => {
        await broker.call('LPUSH', 'imq:Work', ...times(4, () => oldRequest(world.message())));
        const queue = world.createQueue().on('message', () => sleep(100));

        await queue.start();
        await world.expectEqual('all calls are handled', () => statsOf(world).handled, 4);
        await world.destroy(queue);
        const { handlerTime, running, skipped, waitTime } = statsOf(world);

        world.checkAtLeast('the wait covers 30 s per call', waitTime.sumMs, 120_000);
        world.checkBelow("the wait isn't inflated", waitTime.sumMs, 160_000);
        world.checkAtLeast('the handler time covers 100 ms per call', handlerTime.sumMs, 390);
        world.checkBelow("the handler time isn't inflated", handlerTime.sumMs, 40_000);
        world.checkEqual('nothing is skipped', skipped, 0);
        world.checkEqual('nothing is still running', running, 0);
    });

exports['late calls: a request with a missing or invalid deadline runs'] = scenario(
    async (world, broker) => {
        const packets = [
            { sentAt: undefined, timeout: undefined },
            { sentAt: Math.round(Date.now() / 1000) },
            { sentAt: 'yesterday' },
            { timeout: 0 },
            { timeout: '300' },
        ].map(more => oldRequest(world.message(), more));
        const plain = oldRequest({}, { message: world.message() });

        await broker.call('LPUSH', 'imq:Work', ...packets, plain, oldRequest({}));
        await world.queue();
        await world.expectEqual(
            'only the request with a valid deadline is skipped',
            () => statsOf(world).skipped,
            1,
        );
    },
    { manager: SKIPPING },
);

for (const [name, manager, options] of [
    ['by default', {}, {}],
    ['with safeDelivery and one slot', { concurrency: 1 }, SAFE],
]) {
    exports[
        `late calls: a service that keeps up skips nothing, even if its clock is ahead, ${name}`
    ] = scenario(
        async (world, broker) => {
            const push = () => broker.call('LPUSH', 'imq:Work', oldRequest(world.message()));
            const queue = await world.queue(options);

            // Each handler queues the next call and then blocks, so every read returns exactly one
            // message and the queue never looks empty.
            queue.on('message', () => {
                if (world.sent < 40) {
                    push();
                }
                block(20);
            });
            // Have the first call arrive long after Redis last replied.
            await sleep(2 * TIMEOUT_MS);
            await push();
            await world.expectEqual('all calls are handled', () => statsOf(world).handled, 40);
            world.checkEqual('nothing is skipped', statsOf(world).skipped, 0);
        },
        { brokers: 1, manager: { ...SKIPPING, ...manager } },
    );
}

exports["late calls: a new broker's backlog doesn't make the service look behind"] = scenario(
    async world => {
        await world.queue();
        await world.fleet.brokers[0].call('LPUSH', 'imq:Work', oldRequest(world.message()));
        await world.expect('the first call is handled', () => world.lost === 0);
        const broker = await world.fleet.add({ announce: false });
        const requests = times(5, () => oldRequest(world.message(), { timeout: 20_000 }));

        await broker.call('LPUSH', 'imq:Work', ...requests);
        await world.announce(broker.port);
        await world.expectEqual('all calls are handled', () => statsOf(world).handled, 6);
    },
    { brokers: 1, manager: SKIPPING },
);

for (const [name, options] of [
    ['plain', {}],
    ['gzip', { useGzip: true }],
]) {
    exports[`late calls: a stock queue can read a request with a deadline (${name})`] = scenario(
        async (world, broker) => {
            const client = await world.client({ ...options, callTimeout: 60_000 });

            await world.manager.ready();
            const sentAfter = Date.now();

            client.double(world.message().number).catch(() => {});
            await world.manager.flush();
            await world.expect('the request is stored', () =>
                broker.call('LLEN', 'imq:Calculator'),
            );
            const { sentAt, timeout } = decode(await broker.call('LINDEX', 'imq:Calculator', 0));

            world.checkAtLeast('the request has a timestamp', sentAt, sentAfter);
            world.checkEqual('the request has a timeout', timeout, 60_000);
            const { receive } = world;

            world.receive = ({ args: [number] }) => receive({ number });
            await world.stockQueue('Calculator', options);
        },
        { brokers: 1 },
    );
}
