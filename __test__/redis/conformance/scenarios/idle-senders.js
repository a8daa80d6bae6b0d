'use strict';

// What happened while a sender had nothing to do must not cost it anything later.

const { times } = require('../../../../harness/helpers.js');
const { sleep } = require('../../../../harness/wait.js');
const { QUICK_SYNC, failOver, replicate } = require('../../../support/replication.js');
const { TcpProxy } = require('../../../support/tcp-proxy.js');
const { scenario, useList } = require('./helpers.js');

exports['idle senders: jobs are stored once after an unnoticed failover and return'] = scenario(
    async (world, primary, replica) => {
        const proxy = await TcpProxy.start(primary);

        world.defer(() => proxy.close());
        await replicate(replica, primary);
        const manager = useList(world, [`127.0.0.1:${proxy.port}`], { atLeastOnce: true });
        const sender = await world.createQueue('Sender').start();

        await manager.ready();
        // Otherwise, a ping could happen to find the broker while it's a replica.
        proxy.partition();
        await failOver(primary, replica);
        await replicate(primary, replica);
        await failOver(replica, primary);
        proxy.heal();
        await Promise.all(times(100, () => world.send(sender)));
        await manager.flush();
        // Each poll of the backlog asks for the replication state.
        const polls = () => world.count(primary, 'lpos');

        await world.expectAbove('the sender polls its backlog', polls, await polls());
        await world.queue({ brokers: [primary] });
        await world.expectEqual('our copies go', () => manager.stats().outbox.messages, 0);
        world.checkEqual('nothing is resent', manager.stats().outbox.redelivered, 0);
    },
    { args: QUICK_SYNC },
);

exports['idle senders: a flush() that has timed out stops polling'] = scenario(
    async (world, broker) => {
        const queue = await world.queue();
        // Older cores have no flush() of their own.
        const flushable = queue.flush ? queue : queue.imqs[0];
        /** How often our threads go to sleep during a second's outage. Load can only lower it. */
        const sleeps = async () => {
            const before = process.resourceUsage().voluntaryContextSwitches;

            await sleep(1000);
            return process.resourceUsage().voluntaryContextSwitches - before;
        };

        broker.freeze();
        await world.send(queue);
        const before = await sleeps();
        const results = await Promise.all(times(50, () => flushable.flush(100)));

        world.check('every flush times out', !results.includes(true));
        // A flush polls 500 times per second.
        world.checkBelow('the process is as idle as before', (await sleeps()) - before, 100);
        broker.resume();
    },
    { brokers: 1 },
);
