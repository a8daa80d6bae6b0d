'use strict';

// Tests `manager.sendAndConfirm()`. For forwarding and rescheduling, see job-recipes.js and
// bad-keys.js.

const { once } = require('node:events');

const { times } = require('../../../../harness/helpers.js');
const imqueue = require('../../../../harness/imqueue.js');
const { freePort } = require('../../../support/ports.js');
const { onAll, scenario, scheduled, setMaxMemory } = require('./helpers.js');

const idsOf = packets => packets.flat().map(packet => JSON.parse(packet).id);

/** Resolves with the job's ID or its error. */
const send = (world, ...args) => world.manager.sendAndConfirm(...args).catch(error => error);

for (const atLeastOnce of [false, true]) {
    const mode = `(atLeastOnce: ${atLeastOnce})`;

    exports[`sendAndConfirm: each call gets its own outcome ${mode}`] = scenario(
        async world => {
            await onAll(world, 'SET', 'imq:Audit', 'a string');
            const queue = world.createQueue('Sender');
            const [error, id, delayedId] = await Promise.all([
                send(world, queue, 'Audit', {}),
                send(world, queue, 'Work', world.message()),
                send(world, queue, 'Work', {}, 3_600_000),
            ]);

            world.checkMatch('the bad job fails', error, /imq:Audit.*WRONGTYPE/);
            world.checkEqual(
                'the good job is stored',
                idsOf(await onAll(world, 'LRANGE', 'imq:Work', 0, -1)),
                [id],
            );
            world.checkEqual('so is the delayed one', idsOf(await scheduled(world)), [delayedId]);
            await world.queue();
        },
        { manager: { atLeastOnce } },
    );

    exports[`sendAndConfirm: a job survives a sender that's killed right afterward ${mode}`] =
        scenario(async world => {
            const child = world.process(
                `manager.unref();
                await Promise.all(messages.map(job => manager.sendAndConfirm(queue, 'Work', job)));
                process.kill(process.pid, 'SIGKILL');`,
                { manager: { atLeastOnce }, messages: times(1000, () => world.message()) },
            );

            world.checkEqual('the calls resolve', await once(child, 'exit'), [null, 'SIGKILL']);
            await world.queue();
        });
}

exports['sendAndConfirm: calls wait out an outage that exceeds sendTimeout'] = scenario(
    async (world, broker) => {
        const queue = await world.queue();
        const results = [];

        await world.manager.ready();
        await broker.kill();
        await world.expect('the outage is noticed', () => !world.manager.isReady);
        times(5000, async () => results.push(await send(world, queue, 'Work', world.message())));
        // A plain `send()` resolves after `sendTimeout`.
        await world.send(queue);
        world.checkEqual('no call has settled', results.length, 0);
        await broker.start();
        await world.expectEqual(
            'every call resolves',
            () => results.filter(id => typeof id === 'string').length,
            5000,
        );
    },
    { brokers: 1, manager: { atLeastOnce: true, routing: { sendTimeout: 2000 } } },
);

exports['sendAndConfirm: clear() resolves a waiting call, and destroy() rejects it'] = scenario(
    async world => {
        const queue = await world.queue();

        await setMaxMemory(world, 1);
        const [cleared, abandoned] = ['Work', 'Other'].map(to => send(world, queue, to, {}));

        await world.expectMatch('the jobs wait', () => world.warnings, 'jobsBlocked');
        await queue.clear();
        world.checkEqual('the first resolves', typeof (await cleared), 'string');
        await world.destroy(queue);
        world.checkEqual('the second rejects', (await abandoned).code, 'ERR_NO_BROKER');
        world.receive(world.message());
    },
    { manager: { atLeastOnce: true } },
);

exports["sendAndConfirm: a queue that core delivers for is rejected, even if it's down"] = scenario(
    async world => {
        const { ClusteredRedisQueue, RedisQueue } = imqueue.core;
        const { logger } = world.options;
        const address = { host: '127.0.0.1', port: await freePort() };
        const emptyFleet = world.createManager({ discoveryOnly: true, port: address.port });

        world.hasStockQueue = true;
        for (const queue of [
            new RedisQueue('Sender', { ...address, logger }),
            new ClusteredRedisQueue('Sender', { cluster: [address], logger }),
            new ClusteredRedisQueue('Sender', { ...world.options, cluster: [address] }),
            new ClusteredRedisQueue('Sender', { clusterManagers: [emptyFleet], logger }),
        ]) {
            world.checkMatch(
                'the error says why',
                await send(world, queue, 'Work', {}),
                /was not sent.*"cluster" option/,
            );
        }
        world.receive(world.message());
    },
);
