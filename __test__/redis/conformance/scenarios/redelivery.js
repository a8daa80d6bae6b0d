'use strict';

// The `atLeastOnce` option.

const { once } = require('node:events');

const { readInfo } = require('../../../../harness/info.js');
const { sleep } = require('../../../../harness/wait.js');
const { scenario } = require('./helpers.js');

const withAtLeastOnce = (run, more) =>
    scenario(run, { manager: { atLeastOnce: true }, settleTimeout: 7000, ...more });
const total = (manager, counter) =>
    Object.values(manager.stats().brokers).reduce((sum, stats) => sum + stats[counter], 0);

/** Leaves 100 waiting and 100 delayed messages on the brokers. */
async function sendBacklog(world, options) {
    const sender = await world.queue({ name: 'Sender', ...options });

    for (let count = 0; count < 200; count += 1) {
        await world.send(sender, count < 100 ? 0 : 2000);
    }
    await world.expectEqual('all messages are written', () => total(world.manager, 'written'), 200);
    return sender;
}

async function consume(world, options) {
    await world.queue(options);
    await world.expectEqual(
        'the outbox empties',
        () => world.manager.stats().outbox.bytes,
        0,
        20_000,
    );
}

for (const [how, fail] of Object.entries({ 'is killed': 'kill', freezes: 'freeze' })) {
    exports[`atLeastOnce: a backlog is redelivered when its broker ${how}`] = withAtLeastOnce(
        async (world, broker, other) => {
            await sendBacklog(world, { useGzip: true });
            await broker[fail]();
            await consume(world, { brokers: [other], useGzip: true });
            if (fail === 'freeze') {
                // The broker still has the originals, which the consumer should drop as duplicates.
                broker.resume();
                await world.expectEqual(
                    'the originals are read',
                    () => broker.call('EXISTS', 'imq:Work', 'imq:Work:delayed'),
                    0,
                );
            }
        },
    );
}

exports['atLeastOnce: a backlog is redelivered when the only broker restarts immediately'] =
    withAtLeastOnce(
        async (world, broker) => {
            await sendBacklog(world);
            await broker.kill();
            await broker.start();
            await consume(world);
        },
        { brokers: 1 },
    );

exports['atLeastOnce: nothing is redelivered if a broker only closes its connections'] =
    withAtLeastOnce(async (world, broker) => {
        await sendBacklog(world);
        const ids = await world.connections(broker);

        await Promise.all(ids.map(id => broker.call('CLIENT', 'KILL', 'ID', id)));
        await consume(world);
        world.checkEqual('nothing is written twice', total(world.manager, 'written'), 200);
    });

exports['atLeastOnce: a full outbox evicts copies and logs a warning'] = withAtLeastOnce(
    async world => {
        await sendBacklog(world);
        const { bytes, evicted, messages } = world.manager.stats().outbox;

        world.checkAtMost('the outbox stays within its limit', bytes, 20_000);
        world.checkEqual('every copy is either kept or evicted', evicted + messages, 200);
        await world.expect('the full outbox is logged', () =>
            /outbox is full/.test(world.warnings),
        );
        await consume(world);
    },
    { manager: { maxOutboxBytes: 20_000, atLeastOnce: true } },
);

exports['atLeastOnce: eight senders restore a shared backlog, repeating at most its last second'] =
    withAtLeastOnce(
        async (world, broker) => {
            const senders = await Promise.all([...'ABCDEFGH'].map(name => world.queue({ name })));
            const takenAt = [];

            world.traffic(() => senders.forEach(sender => world.send(sender)));
            await world.flow(1200);
            // Consume exactly as fast as the senders write.
            while (takenAt.length < 2400) {
                await world.flow(40);
                for (const packet of await broker.call('RPOP', 'imq:Work', world.lost - 1200)) {
                    takenAt.push(performance.now());
                    world.receive(JSON.parse(packet).message);
                }
            }
            const lastSecond = takenAt.filter(time => performance.now() - time < 1000).length;

            await broker.kill();
            await world.settle(0);
            await broker.start();
            await consume(world);
            world.allowedDuplicates = lastSecond;
        },
        { brokers: 1 },
    );

exports["atLeastOnce: another sender's writes don't make ours look consumed"] = withAtLeastOnce(
    async (world, broker) => {
        await sendBacklog(world);
        const polls = await world.count(broker, 'llen');
        let round = 0;

        // Push fewer each time. That mustn't look as if our messages were moving up the queue.
        await world.expect('the sender polls repeatedly', async () => {
            await broker.call('LPUSH', 'imq:Work', ...Array(Math.max(50 - round++, 1)).fill('{}'));
            return (await world.count(broker, 'llen')) > polls + 20;
        });
        await broker.kill();
        await broker.start();
        await consume(world);
    },
    { brokers: 1 },
);

exports['atLeastOnce: an idle sender redelivers its backlog when a broker becomes a replica'] =
    withAtLeastOnce(async (world, broker, other) => {
        await sendBacklog(world);
        await broker.call('REPLICAOF', '127.0.0.1', 1);
        // We don't open readers on replicas.
        await consume(world, { brokers: [other] });
    });

exports['atLeastOnce: a backlog is redelivered after a reboot that leaves a half-open reader'] =
    withAtLeastOnce(
        async world => {
            const { broker, proxy } = await world.remoteBroker();

            await sendBacklog(world, { brokers: [broker] });
            // Keep the reader from ever seeing a reset.
            proxy.blackhole(':reader:');
            proxy.reboot();
            proxy.partition();
            await broker.kill();
            await broker.start();
            proxy.heal();
            await consume(world, { brokers: [broker] });
        },
        { brokers: 0 },
    );

exports[
    'atLeastOnce: an ACL that forbids the polling script is logged, and messages still arrive'
] = withAtLeastOnce(async (world, broker) => {
    await broker.call('ACL', 'SETUSER', 'default', '-eval');
    await sendBacklog(world);
    await world.expect('the missing permission is logged', () =>
        /forbids .*LPOS.*atLeastOnce/.test(world.warnings),
    );
    await consume(world);
});

exports["atLeastOnce: delayed messages aren't duplicated when each broker stalls for 2 s"] =
    withAtLeastOnce(
        async (world, ...brokers) => {
            const queue = await world.queue();

            await Promise.all(Array.from({ length: 300 }, () => world.send(queue, 12_000)));
            await world.manager.flush();
            for (const broker of brokers) {
                broker.freeze();
                await sleep(2000);
                broker.resume();
                await world.expectEqual(
                    'no writes are pending',
                    () => total(world.manager, 'pending'),
                    0,
                );
            }
            await consume(world);
            world.checkEqual('nothing is written twice', total(world.manager, 'written'), 300);
        },
        { brokers: 3 },
    );

exports['atLeastOnce: delayed messages moved by a drain are redelivered if their new broker dies'] =
    withAtLeastOnce(
        async (world, source, target, other) => {
            const queue = await world.queue();

            await Promise.all(Array.from({ length: 90 }, () => world.send(queue, 5000)));
            await world.manager.flush();
            await source.leave();
            const members = await source.call('ZPOPMIN', 'imq:Work:delayed', 90);

            // Move half to each broker. Reversing puts each score before its member, as ZADD expects.
            await target.call(
                'ZADD',
                'imq:Work:delayed',
                ...members.splice(0, (members.length / 4) << 1).toReversed(),
            );
            await other.call('ZADD', 'imq:Work:delayed', ...members.toReversed());
            const polls = await world.count(source, 'zrangebyscore');

            await world.expectAbove(
                'the sender polls the old broker again',
                () => world.count(source, 'zrangebyscore'),
                polls + 1,
            );
            await source.stop();
            const lost = await target.call('ZCARD', 'imq:Work:delayed');

            await target.kill();
            await consume(world, { brokers: [other] });
            world.checkEqual(
                "only the dead broker's messages are redelivered",
                world.manager.stats().outbox.redelivered,
                lost,
            );
        },
        { brokers: 3 },
    );

exports['atLeastOnce: a large message that a blocked consumer requeued survives a broker crash'] =
    withAtLeastOnce(
        async (world, broker) => {
            const child = world.process(
                `await queue.on('message', ({ number }) => process.send({ number })).start();
            await require('node:events').once(process, 'message');
            require('node:fs').writeSync(1, 'blocks');
            Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 4000);`,
                { manager: { atLeastOnce: true }, name: 'Work' },
            );
            const message = { ...world.message(), text: 'x'.repeat(5_000_000) };
            const sentBytes = () => readInfo(broker, 'total_net_output_bytes');

            await world.connected([broker], 'Work:reader');
            child.on('message', world.receive).send('block');
            await once(child.stdout, 'data');
            // No sender has a copy, so only the consumer can save it.
            await broker.call(
                'LPUSH',
                'imq:Work',
                JSON.stringify({ from: 'Other', id: 'id', message }),
            );
            await world.expect(
                'the consumer takes the message and requeues it',
                async () => (await sentBytes()) > 5_000_000 && broker.call('LLEN', 'imq:Work'),
            );
            await broker.kill();
            await broker.start();
        },
        { brokers: 1 },
    );

exports['atLeastOnce: a message requeued by stop() survives a broker crash'] = withAtLeastOnce(
    async (world, broker) => {
        const queue = world.createQueue();
        const kept = () => world.manager.stats().outbox.messages;
        let stopped;

        queue.on('message', ({ number }) => {
            if (number === world.sent - 1) {
                stopped = queue.stop();
            }
        });
        // The last message is only requeued if it shares a batch with the previous one. Batch sizes
        // depend on timing, so this can take several tries.
        for (let attempt = 0; attempt < 10 && kept() === 0; attempt += 1) {
            stopped = undefined;
            // These bypass the outbox, so no sender has a copy.
            await world.push(broker, 50);
            await queue.start();
            await world.expect('the queue stops', () => stopped);
            await stopped;

            // Copies of messages that an earlier attempt requeued linger for a few polls.
            const polls = await world.count(broker, 'llen');

            await world.expect(
                'stale copies are discarded',
                async () =>
                    kept() === 0 ||
                    (kept() === 1 && (await world.count(broker, 'llen')) > polls + 10),
            );
        }
        world.checkEqual('the outbox keeps the requeued message', kept(), 1);
        world.checkEqual('only that message is missing', world.lost, 1);
        await broker.kill();
        await broker.start();
        await queue.start();
    },
    { brokers: 1 },
);
