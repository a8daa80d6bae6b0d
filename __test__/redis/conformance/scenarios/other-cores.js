'use strict';

// Behavior that depends on core's version, and discovery-only queues.

const imqueue = require('../../../../harness/imqueue.js');
const { sleep } = require('../../../../harness/wait.js');

/** Unblocks the readers that core 2.x leaks after `destroy()`, which throw if disconnected. */
function releaseReaders(world) {
    world.defer(() =>
        Promise.all(world.fleet.brokers.map(one => one.call('LPUSH', 'imq:Work', '{}'))),
    );
}

/** Checks that core is delivering the messages itself. Only core opens a watcher connection. */
async function expectCoreToDeliver(world, broker, options) {
    const queue = await world.queue(options);

    world.traffic(() => world.send(queue));
    await world.used(broker);
    await world.connected([broker], 'watcher');
    releaseReaders(world);
}

exports['messages and events survive a broker that lapses, leaves and returns'] = {
    control: false,
    async run(world, broker) {
        const queue = await world.queue();

        await queue.subscribe('News', world.receive);
        world.traffic(() => (world.sent % 3 === 0 ? world.publish(queue) : world.send(queue)));
        for (const stop of ['silence', 'leave']) {
            await broker[stop]();
            await world.expectEqual('the broker is removed', () => world.manager.servers.length, 1);
            await world.flow();
            await world.push(broker, 20);
            await world.expectEqual(
                'the removed broker is still read',
                () => broker.call('LLEN', 'imq:Work'),
                0,
            );
            await broker.announce();
            await world.used(broker);
        }
    },
};

exports['a broker that restarts immediately is used again'] = {
    control: false,
    inFlight: 6,
    async run(world, broker) {
        const queue = await world.queue();

        world.traffic(() => world.send(queue));
        await broker.kill();
        await broker.start();
        await world.flow(150);
        await world.used(broker);
    },
};

exports['discoveryOnly leaves message delivery to core'] = {
    control: false,
    manager: { discoveryOnly: true },
    async run(world, broker) {
        await expectCoreToDeliver(world, broker);
        world.checkEqual('nothing is logged', world.warnings, []);
    },
};

for (const [mode, atLeastOnce] of Object.entries({ default: false, atLeastOnce: true })) {
    exports[`a queue's flush() waits for the broker, and says when it gives up (${mode})`] = {
        brokers: 1,
        control: false,
        manager: { atLeastOnce },
        async run(world, broker) {
            const queue = await world.queue();
            // From 3.13 on, core's `flush()` calls this method of its inner queue.
            const flushable = queue.flush ? queue : queue.imqs[0];

            await world.send(queue);
            await world.expectEqual('the queue works', () => world.lost, 0);
            await broker.call('CLIENT', 'PAUSE', 60_000, 'WRITE');
            await queue.send('Unread', {});
            const patient = flushable.flush(Infinity);

            world.checkEqual('a flush times out', await flushable.flush(100), false);
            await broker.call('CLIENT', 'UNPAUSE');
            world.checkEqual('a longer flush succeeds', await patient, true);
            world.checkEqual('the job is stored', await broker.call('LLEN', 'imq:Unread'), 1);

            // A refused job fails by default, which counts as an answer. With atLeastOnce, it waits.
            await broker.call('CONFIG', 'SET', 'maxmemory', 1);
            await queue.send('Unread', {});
            const untilRoom = flushable.flush(Infinity);

            world.checkEqual('a flush of a refused job', await flushable.flush(2000), !atLeastOnce);
            await broker.call('CONFIG', 'SET', 'maxmemory', 0);
            world.checkEqual('a longer flush waits for room', await untilRoom, true);
            world.checkEqual(
                'a job that waited is stored',
                await broker.call('LLEN', 'imq:Unread'),
                atLeastOnce ? 2 : 1,
            );
        },
    };
}

/** Returns the error from creating a queue, if there is one. */
function errorFromCreating(world, options) {
    try {
        world.createQueue('Unstarted', options);
        return undefined;
    } catch (error) {
        return error;
    }
}

exports['a queue throws if core lacks a method, and works with discoveryOnly'] = {
    control: false,
    async run(world, broker) {
        delete imqueue.core.RedisQueue.prototype.queueLength;
        world.checkMatch('the error names the method', errorFromCreating(world), /queueLength/);
        const clusterManagers = [world.createManager({ discoveryOnly: true })];

        await expectCoreToDeliver(world, broker, { clusterManagers });
    },
};

for (const [source, fixedList] of Object.entries({ heartbeats: false, 'a list': true })) {
    exports[
        `an unrecognized core throws, and takes no jobs even if the process survives (${source})`
    ] = {
        brokers: 1,
        control: false,
        async run(world, broker) {
            await world.push(broker, 100);
            const child = world.process(
                `const init = manager.init.bind(manager);

                manager.init = cluster => init({ ...cluster, add: server => cluster.add(server) });
                // Give core time to connect and read.
                process.on('uncaughtException', error => setTimeout(() => process.send(error.code ?? ''), 1500));
                await new core.ClusteredRedisQueue('Work', { clusterManagers: [manager], logger: silentLogger }).start();`,
                {
                    manager: {
                        atLeastOnce: true,
                        brokers: fixedList ? [broker.address] : undefined,
                    },
                },
            );
            const codes = [];

            child.on('message', code => codes.push(code));
            await world.expectEqual('the error is thrown', () => codes[0], 'ERR_UNSUPPORTED_CORE');
            world.checkEqual('the jobs are untouched', await broker.call('LLEN', 'imq:Work'), 100);
            child.kill('SIGKILL');
            await world.queue();
        },
    };
}

exports[
    'a queue with two managers throws on core 2.x, and otherwise works even if one finds no brokers'
] = {
    control: false,
    async run(world, broker) {
        const clusterManagers = [world.own(world.createManager({ name: 'nobody' })), world.manager];

        if (imqueue.coreVersion.startsWith('2.')) {
            world.checkMatch(
                'the error says why',
                errorFromCreating(world, { clusterManagers }),
                /several managers/,
            );
            clusterManagers.shift();
        }
        const queue = await world.queue({ clusterManagers });

        world.traffic(() => world.send(queue));
        await world.used(broker);
    },
};

exports['core 3.5.2+: destroying a busy safeDelivery worker loses nothing'] = {
    control: false,
    settleTimeout: 10_000,
    async run(world, ...brokers) {
        const options = { safeDelivery: true, safeDeliveryTtl: 1000, watcherCheckDelay: 200 };
        const Queue = require('../newer-core.js').ClosingQueue;

        await world.queue({ name: 'Replies' });
        for (let round = 0; round <= 5; round += 1) {
            const worker = world
                .createQueue('Work', { ...options, Queue })
                .removeAllListeners('message');
            let [handled, isDestroyed] = [0, false];

            worker.on('message', async message => {
                world.check('no handler runs after destroy()', !isDestroyed);
                handled += 1;
                await sleep(round % 2);
                await worker.send('Replies', message);
            });
            await worker.start();
            if (round < 5) {
                await Promise.all(brokers.map(broker => world.push(broker, 500)));
                await world.expect('the worker starts handling messages', () => handled > 0);
                isDestroyed = true;
                await world.destroy(worker);
            }
        }
        // Messages whose handlers replied just before destroy() may run again.
        world.allowedDuplicates = 5 * 2 * 64;
    },
};

exports['core 3.6+: every packet format is read, and invalid packets are reported'] = {
    brokers: 1,
    control: false,
    async run(world, broker) {
        const [errors, lines] = [[], []];
        const logger = { ...world.options.logger, error: line => lines.push(line) };
        const queue = await world.queue({ compressAbove: 100, logger });
        const bad = ['', 'null', '{', '\x1fno gzip', 'Zno zstd', Buffer.from([0xff, 0xfe])];

        queue.on('error', (error, step) => errors.push(step));
        await broker.call('LPUSH', 'imq:Work', ...bad);
        world.message();
        // The zstd encoding of `{"id":"a","message":{"number":1,"text":"xxxx..."},"from":"b"}`.
        await broker.call(
            'LPUSH',
            'imq:Work',
            'ZKLUv/SD+/QEAdAN7ImlkIjoiYSIsIm1lc3NhZ2UiOnsibnVtYmVyIjoxLCJ0ZXh0IjoieCJ9LCJmcm9tIjoiYiJ9AQAhUqAM',
        );
        await world.send(await world.queue({ name: 'Zipper', useGzip: true }));
        await world.expectEqual(
            'each invalid packet is emitted and logged',
            () => ({ emitted: errors.length, logged: lines.length }),
            { emitted: bad.length, logged: bad.length },
        );

        await queue.send('Idle', {});
        await queue.send('Idle', { text: 'x'.repeat(100) });
        await world.expectEqual(
            'both messages are written',
            () => broker.call('LLEN', 'imq:Idle'),
            2,
        );
        const [long, short] = await broker.call('LRANGE', 'imq:Idle', 0, 1);

        world.checkEqual('the short message is plain JSON', short[0], '{');
        world.checkEqual('the long message is compressed', long[0], 'Z');
    },
};

exports['core 3.9+: events avoid a frozen broker'] = {
    control: false,
    // To preserve order, a channel sticks to a silent broker for `slowAfter`, or 30 events here.
    inFlight: 30 + 10,
    settleTimeout: 500,
    async run(world, broker) {
        const queue = await world.queue();

        await queue.subscribe('News', world.receive);
        broker.freeze();
        world.traffic(() => world.publish(queue));
        await world.flow(200);
    },
};

const FAULTS = {
    'is full': broker => broker.call('CONFIG', 'SET', 'maxmemory', 1),
    'keeps stalling': async (broker, world) => {
        let turn = 0;

        world.traffic(() => (turn++ % 10 < 5 ? broker.freeze() : broker.resume()));
        world.defer(() => broker.resume());
    },
};

for (const [what, injectFault] of Object.entries(FAULTS)) {
    exports[
        `core 3.9+: events reach a subscriber that missed a new broker, even if the old one ${what}`
    ] = {
        brokers: 1,
        control: false,
        async run(world, broker) {
            const clusterManagers = [world.createManager({ name: 'imq-broker' })];
            const subscriber = await world.queue({ clusterManagers, name: 'Subscriber' });
            const publisher = await world.queue({ name: 'Publisher', publishSettleTime: 3000 });

            await subscriber.subscribe('News', world.receive);
            world.traffic(
                () => world.publish(publisher) && publisher.send('Idle', {}, 0, () => {}),
            );
            await world.flow(320);
            await injectFault(broker, world);
            await world.announce((await world.fleet.add({ announce: false })).port, {
                name: 'new',
            });
            await world.flow(100);
            await world.stopTraffic();
            broker.resume();
        },
    };
}

exports[
    'core 3.9+: publishing an object twice delivers both events, even if a broker rejects them'
] = {
    control: false,
    async run(world, broker, other) {
        const queue = await world.queue();
        const fanOut = await world.queue({ name: 'FanOut', publishFanOut: true });
        const event = {};
        let count = 0;

        await queue.subscribe('News', () => (count += 1));
        await fanOut.publish(event, 'News');
        await world.expectEqual(
            'publishFanOut uses both brokers, and the event arrives once',
            async () => [
                await world.count(broker, 'publish'),
                await world.count(other, 'publish'),
                count,
            ],
            [1, 1, 1],
        );
        for (const [rejecting, working] of [
            [broker, other],
            [other, broker],
        ]) {
            count = 0;
            await working.call('ACL', 'SETUSER', 'default', '+publish');
            await rejecting.call('ACL', 'SETUSER', 'default', '-publish');
            await Promise.all([queue.publish(event, 'News'), queue.publish(event, 'News')]);
            await world.expectEqual('both events arrive', () => count, 2);
        }
        await broker.call('ACL', 'SETUSER', 'default', '-publish');
        const error = await queue.publish(event, 'News').catch(reason => reason);

        world.checkEqual(
            'publish() fails if every broker rejects it',
            error?.code,
            'ERR_NO_BROKER',
        );
        world.checkMatch('the error names the cause', error?.message, /NOPERM/);
        await world.send(queue);
    },
};
