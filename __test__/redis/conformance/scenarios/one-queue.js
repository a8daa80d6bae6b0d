'use strict';

// Messages shouldn't wait on an unread broker, or in a blocked process while another is free.

const { once } = require('node:events');

const { times } = require('../../../../harness/helpers.js');
const { block } = require('../../../../harness/wait.js');
const { TcpProxy } = require('../../../support/tcp-proxy.js');
const { scenario } = require('./helpers.js');

const AT_LEAST_ONCE = { manager: { atLeastOnce: true } };
/** A move takes about 3 s. The rest is slack for a busy machine. */
const MOVE_TIMEOUT_MS = 6000;

const waiting = broker => broker.call('LLEN', 'imq:Work');
const logged = (world, code) => world.warnings.filter(line => line.includes(`[${code}]`));

/** Options for a queue that only uses `broker`. */
const onlyOn = (world, broker) => ({
    brokers: [broker],
    clusterManagers: [world.createManager({ brokers: [broker.address], port: undefined })],
});

/** Sends one message at a time, so that they're spread over all brokers. */
async function spread(world, sender, count, delay) {
    for (let sent = 0; sent < count; sent += 1) {
        await world.send(sender, delay);
        await world.manager.flush();
    }
}

async function expectMove(world, broker, queue) {
    const isAboutIt = line => line.includes(broker.address) && line.includes(queue);

    await world.expect('all messages arrive', () => world.lost === 0, MOVE_TIMEOUT_MS);
    world.check(
        `queueUnread is logged for ${queue} on ${broker.address}: ${world.warnings}`,
        logged(world, 'queueUnread').some(isAboutIt),
    );
}

/** Waits until senders have looked up the presence key `count` more times. */
async function waitForLookups(world, broker, count) {
    const lookups = async () =>
        (await broker.call('SLOWLOG', 'GET', -1)).filter(([, , , words]) =>
            words.join(' ').startsWith('EXISTS imq:Work:reader-presence'),
        ).length;

    await broker.call('CONFIG', 'SET', 'slowlog-log-slower-than', 0);
    await broker.call('CONFIG', 'SET', 'slowlog-max-len', 5000);
    await broker.call('SLOWLOG', 'RESET');
    await world.expectAtLeast('the presence key is looked up', lookups, count, 20_000);
}

async function expectNoMove(world, brokers) {
    await waitForLookups(world, brokers[0], 10);
    for (const broker of brokers) {
        world.checkEqual('no message is removed', await world.count(broker, 'lrem'), 0);
    }
    world.checkEqual("queueUnread isn't logged", logged(world, 'queueUnread'), []);
}

/** Starts a worker whose only slot stays busy until the returned function is called. */
async function startBusyWorker(world) {
    let finish;
    const busy = new Promise(resolve => (finish = resolve));

    await world
        .createQueue()
        .on('message', () => busy)
        .start();
    return finish;
}

exports['one queue: jobs move off a broker that no worker reads, and avoid it until one does'] =
    scenario(async (world, read, unread) => {
        await world.queue(onlyOn(world, read));
        const sender = await world.queue({ name: 'Sender' });

        await spread(world, sender, 20);
        await spread(world, sender, 20, 500);
        await expectMove(world, unread, 'imq:Work');
        await world.expectEqual('the unread broker empties', () => waiting(unread), 0);
        await spread(world, sender, 20);
        world.checkEqual('new jobs avoid the unread broker', await waiting(unread), 0);

        await world.queue(onlyOn(world, unread));
        world.traffic(() => world.send(sender));
        await world.used(unread);
    }, AT_LEAST_ONCE);

exports['one queue: nothing moves for a stock worker, which has no presence key'] = scenario(
    async (world, read, unread) => {
        await world.stockQueue('Work', { cluster: [{ host: read.host, port: read.port }] });
        await spread(world, await world.queue({ name: 'Sender' }), 20);
        await expectNoMove(world, [read, unread]);
        await world.stockQueue('Work');
    },
    AT_LEAST_ONCE,
);

exports["one queue: calls move off a broker that the service doesn't read"] = scenario(
    async (world, read, unread) => {
        let runs = 0;

        await world.service({ ...onlyOn(world, read), beforeCall: () => (runs += 1) });
        const client = await world.client();

        world.traffic(() => world.call(client));
        await world.flow(100);
        world.stopTraffic();
        await expectMove(world, unread, 'imq:Calculator');
        world.checkEqual('each call runs once', runs, world.sent);
    },
    AT_LEAST_ONCE,
);

/** Leaves ten calls on a broker that their client doesn't read. */
async function strandCalls(world, read, unread) {
    const client = await world.client(onlyOn(world, read));

    times(10, () => world.call(client));
    await world.expectEqual('all calls are queued', () => read.call('LLEN', 'imq:Calculator'), 10);
    // Move them as a drain would.
    await unread.call(
        'LPUSH',
        'imq:Calculator',
        ...(await read.call('RPOP', 'imq:Calculator', 10)),
    );
}

exports["one queue: replies move off a broker that the client doesn't read"] = scenario(
    async (world, read, unread) => {
        await strandCalls(world, read, unread);
        await world.service();
        await expectMove(world, unread, ':client');
    },
    AT_LEAST_ONCE,
);

exports["one queue: jobs move off a broker that the worker can't reach, even while events flow"] =
    scenario(async (world, read, unread) => {
        const proxy = await TcpProxy.start(unread);
        const brokers = [read.address, `127.0.0.1:${proxy.port}`];
        const source = `const { RustUDPClusterManager } = require(${JSON.stringify(require.resolve('../../../../index.js'))});
            const listed = new RustUDPClusterManager({ atLeastOnce: true, brokers: ${JSON.stringify(brokers)}, logger: silentLogger });
            const worker = new core.ClusteredRedisQueue('Work', { clusterManagers: [listed], logger: silentLogger });
            await worker.on('message', message => process.send(message)).start();
            await worker.subscribe('News', () => {});`;

        world.defer(() => proxy.close());
        world.process(source, {}).on('message', world.receive);
        await world.connected([read, unread], 'Work:reader');
        const sender = await world.queue({ name: 'Sender' });

        await world.subscribed(unread);
        await world.expect('the worker writes a presence key', () =>
            unread.call('EXISTS', 'imq:Work:reader-presence'),
        );
        // Each event makes the dead subscription look active to Redis.
        world.traffic(() => unread.call('PUBLISH', 'imq:News', '{}'));
        proxy.partition();
        await world.expectMatch(
            "the worker's last pop times out",
            () => unread.call('CLIENT', 'LIST'),
            /Work:reader.* idle=[1-9]\d* flags=N/,
        );
        await spread(world, sender, 20);
        await expectMove(world, unread, 'imq:Work');
    }, AT_LEAST_ONCE);

exports['one queue: nothing moves while a service is down, starting or busy'] = scenario(
    async (world, ...brokers) => {
        await spread(world, await world.queue({ name: 'Sender' }), 20);
        await waitForLookups(world, brokers[0], 3);
        const finish = await startBusyWorker(world);

        await expectNoMove(world, brokers);
        finish();
    },
    { manager: { atLeastOnce: true, concurrency: 1 } },
);

for (const policy of ['noeviction', 'volatile-lru']) {
    exports[`one queue: nothing moves while a busy service reads a full broker (${policy})`] =
        scenario(
            async (world, other, full) => {
                const finish = await startBusyWorker(world);

                await spread(world, await world.queue({ name: 'Sender' }), 20);
                await full.call('CONFIG', 'SET', 'maxmemory', 1);
                await expectNoMove(world, [other, full]);
                await full.call('CONFIG', 'SET', 'maxmemory', 0);
                finish();
            },
            {
                args: ['--maxmemory-policy', policy],
                manager: { atLeastOnce: true, concurrency: 1 },
            },
        );
}

for (const [command, warning] of [
    ['lrem', /forbids .*LREM/],
    ['exists', /forbids SET or EXISTS/],
]) {
    exports[
        `one queue: if ${command.toUpperCase()} is forbidden, jobs stay put and the log explains why`
    ] = scenario(async (world, read, unread) => {
        for (const broker of [read, unread]) {
            await broker.call(
                'ACL',
                'SETUSER',
                'app',
                'on',
                '>secret',
                '~*',
                '+@all',
                `-${command}`,
            );
        }
        await world.queue(onlyOn(world, read));
        await spread(
            world,
            await world.queue({ name: 'Sender', password: 'secret', username: 'app' }),
            20,
        );
        await world.expect('the missing permission is logged', () => warning.test(world.warnings));
        world.checkAbove('some jobs are stranded', world.lost, 0);
        world.checkEqual('they all stay on the unread broker', await waiting(unread), world.lost);
        await world.stockQueue('Work');
    }, AT_LEAST_ONCE);
}

for (const atLeastOnce of [false, true]) {
    exports[
        `one queue: a blocked process requeues messages it can't start (atLeastOnce: ${atLeastOnce})`
    ] = scenario(
        async (world, first, ...others) => {
            const source = `await queue.on('message', message => {
                    process.send(message);
                    (${block})(60_000);
                }).start();`;
            const worker = world.process(source, { manager: { atLeastOnce }, name: 'Work' });
            const blocked = once(worker.on('message', world.receive), 'message');

            await world.connected(world.fleet.brokers, 'Work:reader');
            await world.push(first, 1);
            await blocked;
            await Promise.all(others.map(broker => world.push(broker, 1)));
            for (const broker of others) {
                await world.expect('the message is requeued', () => waiting(broker), 1000);
            }
            await world.queue();
        },
        { brokers: 3 },
    );
}

/**
 * Starts a worker whose handlers block for `blockMs(message)`, and whose event loop blocks for
 * `otherMs` in every turn. The result's `started` lists each message, with the turn that it ran in.
 */
function startBlockingWorker(world, { blockMs, manager, otherMs = 0 }) {
    const source = `const block = ${block};
        let turn = 0;
        const doOtherWork = () => (turn++, block(${otherMs}), setImmediate(doOtherWork).unref());

        await queue.on('message', message => {
            process.send({ ...message, turn });
            block((${blockMs})(message));
        }).start();
        if (${otherMs}) doOtherWork();`;
    const child = world.process(source, { manager, name: 'Work' });
    const started = [];

    child.on('message', world.receive).on('message', message => started.push(message));
    return { child, started };
}

for (const atLeastOnce of [false, true]) {
    const manager = { atLeastOnce };
    const mode = `(atLeastOnce: ${atLeastOnce})`;
    const ONE_BROKER = { brokers: 1 };

    exports[`CPU-bound: a busy process hands back a message that has just arrived ${mode}`] =
        scenario(async (world, first, second) => {
            startBlockingWorker(world, { blockMs: () => 700, manager });
            await world.push(first, 4);
            await world.expectEqual('the queue turns out to be CPU-bound', () => world.lost, 0);
            await world.push(first, 1);
            await world.expectEqual('another handler starts', () => world.lost, 0);
            await world.push(second, 1);
            await world.expectEqual('the new message goes back', () => waiting(second), 1);
        });

    exports[`reading ahead: a busy event loop starts a slow handler in every turn ${mode}`] =
        scenario(async (world, broker) => {
            await world.push(broker, 40);
            const { started } = startBlockingWorker(world, {
                blockMs: () => 45,
                manager,
                otherMs: 60,
            });

            await world.expectEqual('all messages are handled', () => world.lost, 0, 30_000);
            world.checkAtMost(
                '30 messages take about 30 turns',
                started[35].turn - started[5].turn,
                36,
            );
        }, ONE_BROKER);

    exports[`reading ahead: one worker keeps a broker's jobs in order ${mode}`] = scenario(
        async (world, broker) => {
            // The long handlers make the worker hand back its batches.
            const blockMs = ({ number }) => (number % 97 === 0 ? 150 : number % 7 === 0 ? 8 : 1);

            await world.push(broker, 2000);
            const { started } = startBlockingWorker(world, { blockMs, manager });

            await world.expectEqual('all messages are handled', () => world.lost, 0, 60_000);
            const misplaced = started.filter(({ number }, index) => number !== index + 1);

            world.checkEqual('none is out of order', misplaced, []);
        },
        ONE_BROKER,
    );

    exports[`reading ahead: long jobs are left in Redis for other workers ${mode}`] = scenario(
        async (world, broker) => {
            await world.push(broker, 12);
            const { child } = startBlockingWorker(world, { blockMs: () => 400, manager });
            const heldCounts = [];

            child.on('message', async () => heldCounts.push(world.lost - (await waiting(broker))));
            await world.expectEqual('all messages are handled', () => world.lost, 0, 30_000);
            world.checkAtMost(
                `the worker rarely holds a second job: ${heldCounts}`,
                heldCounts.filter(count => count > 0).length,
                2,
            );
        },
        ONE_BROKER,
    );

    exports[`reading ahead: workers that shut down lose and repeat nothing ${mode}`] = scenario(
        async (world, ...brokers) => {
            await Promise.all(brokers.map(broker => world.push(broker, 300)));
            for (const remaining of [550, 450, 350]) {
                const { child } = startBlockingWorker(world, {
                    blockMs: () => 5,
                    manager,
                    otherMs: 10,
                });

                await world.expectBelow('the worker makes progress', () => world.lost, remaining);
                child.kill('SIGTERM');
                await once(child, 'close');
            }
            await world.queue();
        },
    );
}

for (const concurrency of [undefined, 12]) {
    exports[
        `CPU-bound: handlers overlap once they await (concurrency: ${concurrency ?? 'unlimited'})`
    ] = scenario(
        async (world, ...brokers) => {
            const queue = await world.queue();
            const finishers = [];
            const compute = () => {
                block(100);
                return new Promise(resolve => finishers.push(resolve));
            };

            queue.on('message', compute);
            await Promise.all(brokers.map(broker => world.push(broker, 6)));
            await world.expectAtLeast(
                'the handlers overlap',
                () => finishers.length,
                concurrency ?? 18,
                30_000,
            );
            await world.expectEqual(
                'the rest wait in Redis',
                async () =>
                    (await Promise.all(brokers.map(waiting))).reduce((sum, length) => sum + length),
                18 - (concurrency ?? 18),
            );
            queue.off('message', compute);
            finishers.forEach(finish => finish());
        },
        { brokers: 3, manager: { concurrency } },
    );
}

exports['CPU-bound: a service can call itself'] = scenario(
    async world => {
        const client = await world.client();
        const beforeCall = async ({ args: [number] }) => {
            block(100);
            await (number > 0 && client.double(-number));
        };

        await world.service({ beforeCall });
        const calls = Promise.all(times(15, () => world.call(client)));

        await world.resolves('every call', calls, 30_000);
    },
    { brokers: 3 },
);

exports['CPU-bound: a distant broker is served while a nearby one has a backlog'] = scenario(
    async (world, nearby) => {
        const { broker: distant, proxy } = await world.remoteBroker();
        const source = `await queue.on('message', message => {
            process.send(message);
            (${block})(70);
        }).start();`;

        world.process(source, { name: 'Work' }).on('message', world.receive);
        await world.connected([nearby, distant], 'Work:reader');
        proxy.latency = 100;
        await world.push(nearby, 140);
        await world.expectBelow('the worker gets through 15 messages', () => world.lost, 125);
        await world.push(distant, 10);
        await world.expectEqual('the distant broker empties', () => waiting(distant), 0, 30_000);
        world.checkAbove('the nearby broker still has a backlog', await waiting(nearby), 0);
    },
    { brokers: 1 },
);
