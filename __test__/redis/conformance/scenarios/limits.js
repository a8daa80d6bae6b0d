'use strict';

// Every buffer and wait is bounded, and we do no worse than core at those bounds.

const { once } = require('node:events');
const { gzipSync } = require('node:zlib');

const { times } = require('../../../../harness/helpers.js');
const { readInfo } = require('../../../../harness/info.js');
const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');
const { block, sleep } = require('../../../../harness/wait.js');
const { SAFE, scenario } = require('./helpers.js');

const MB = 1_000_000;

const packetOf = (message, id = `id-${message.number}`) => JSON.stringify({ id, message });

/** Returns a function that reports this process's peak memory growth since now, in MB. */
function watchMemory() {
    const before = process.memoryUsage.rss();

    return () => Math.round((1024 * process.resourceUsage().maxRSS - before) / MB);
}

async function peakMb(broker) {
    return (await readInfo(broker, 'used_memory_peak')) / MB;
}

exports["limits: a handler's microtasks finish before the next handler starts"] = {
    async run(world, ...brokers) {
        const store = { get: async () => store.value, value: 0 };
        const queue = await world.queue();

        queue.on('message', async () => (store.value = (await store.get()) + 1));
        await Promise.all(brokers.map(broker => world.push(broker, 500)));
        await world.expect('all messages arrive', () => world.lost === 0);
        world.checkEqual('no increment is lost', store.value, 1000);
    },
};

for (const [name, { isDelayed, manager, options }] of Object.entries({
    messages: {},
    'messages with safeDelivery': { options: SAFE },
    'messages with atLeastOnce': { manager: { atLeastOnce: true } },
    'delayed messages': { isDelayed: true },
})) {
    exports[`limits: reading large ${name} uses little Redis memory`] = {
        brokers: 1,
        // Core's script loads every due message into memory.
        control: !isDelayed && !manager && !options,
        manager,
        async run(world, broker) {
            await world.push(broker, 200);
            for (let count = 0; count < 20; count += 1) {
                const packet = packetOf({ ...world.message(), text: 'x'.repeat(4 * MB) });

                await (isDelayed
                    ? broker.call('ZADD', 'imq:Work:delayed', 1, packet)
                    : broker.call('LPUSH', 'imq:Work', packet));
            }
            const before = await peakMb(broker);

            await world.queue(options);
            await world.expect('all messages arrive', () => world.lost === 0, 30_000);
            const growth = Math.round((await peakMb(broker)) - before);

            world.checkBelow("Redis's peak memory grows by less than 25 MB", growth, 25);
        },
    };
}

exports['limits: every send that resolves arrives, even if all brokers stall past sendTimeout'] = {
    brokers: 1,
    env: { IMQ_SEND_INIT_TIMEOUT: '1000' },
    async run(world, broker) {
        const queue = await world.queue();
        const text = 'x'.repeat(10_000);

        broker.freeze();
        const sending = (async () => {
            for (let count = 0; count < 1000; count += 1) {
                const message = { ...world.message(), text };

                // A message doesn't count as lost if its sender gets an error.
                await queue.send('Work', message).catch(() => world.receive(message));
            }
        })();

        await sleep(7000);
        broker.resume();
        await sending;
    },
};

exports['limits: replies arrive even if all brokers stall past sendTimeout'] = {
    brokers: 1,
    env: { IMQ_SEND_INIT_TIMEOUT: '1000' },
    async run(world, broker) {
        const service = await world.queue();
        const text = 'x'.repeat(10_000);

        await world.queue({ name: 'Caller-0:client' });
        broker.freeze();
        for (let count = 0; count < 600; count += 1) {
            service.send('Caller-0:client', { ...world.message(), text });
            await sleep(2);
        }
        await sleep(7000);
        broker.resume();
    },
};

exports['limits: a flood of events leaves time for timers'] = scenario(
    async (world, broker) => {
        const queue = await world.queue();
        const flood = `for _ = 1, 20000 do redis.call('PUBLISH', 'imq:News', '{}') end`;
        let [count, countAtTurn, mostInTurn] = [0, 0, 0];

        await queue.subscribe('News', () => (count += 1));
        await world.subscribed(broker);
        broker.call('EVAL', flood, 0);
        // Block the event loop so that they all pile up.
        block(1000);
        for (
            const deadline = Date.now() + 10_000;
            count < 20_000 && Date.now() < deadline;
            countAtTurn = count
        ) {
            await new Promise(setImmediate);
            mostInTurn = Math.max(mostInTurn, count - countAtTurn);
        }
        world.checkEqual('all events arrive', count, 20_000);
        world.checkAtMost('each turn handles a limited number', mostInTurn, 2000);
        await world.send(queue);
    },
    { brokers: 1 },
);

for (const [exit, source] of Object.entries({
    'process.exit()': 'process.exit();',
    SIGTERM: `process.kill(process.pid, 'SIGTERM');`,
}))
    exports[`limits: the log accounts for every failed message, even on ${exit}`] = scenario(
        async (world, broker) => {
            const child = world.process(
                `const logger = { ...silentLogger, error: line => require('node:fs').writeSync(1, line + '\\n') };
            const own = createManager('ours', { logger, port: ${world.fleet.port} });
            const sender = await new core.ClusteredRedisQueue('Sender', { clusterManagers: [own], logger: silentLogger }).start();

            await own.ready();
            process.send('ready');
            await new Promise(resolve => process.once('message', resolve));
            // Don't await: on a busy machine, the broker may count as hung by now, and send() would wait.
            for (let count = 0; count < 1000; count += 1) {
                sender.send('Work', { text: 'x'.repeat(10_000) }).catch(() => {});
            }
            await new Promise(setImmediate);
            ${source}`,
                {},
            );
            let log = '';

            child.stdout.on('data', text => (log += text));
            await once(child, 'message');
            broker.freeze();
            child.send('go');
            await once(child, 'close');
            broker.resume();
            const counts = log
                .trim()
                .split('\n')
                .map(line => /(\d+) messages in total/.exec(line) ?? /(\d+) messages/.exec(line))
                .map(match => Number(match?.[1] ?? 1));

            world.checkEqual(
                `the log accounts for every message: ${log}`,
                counts.reduce((sum, count) => sum + count),
                1000,
            );
            world.receive(world.message());
        },
        { brokers: 1 },
    );

exports['limits: publish() applies backpressure while a broker hangs'] = {
    brokers: 1,
    async run(world, broker) {
        const queue = await world.queue();
        const text = 'x'.repeat(100_000);
        let isFrozen = true;

        await queue.subscribe('News', world.receiveEvent);
        await world.subscribed(broker);
        broker.freeze();
        const loops = times(10, async () => {
            while (isFrozen) {
                await queue.publish({ ...world.message(), text }, 'News');
            }
        });

        await sleep(8000);
        world.checkAtMost('no more than 4 MB of events are accepted', world.sent, 40);
        isFrozen = false;
        broker.resume();
        await Promise.all(loops);
    },
};

for (const [otherName, breakBroker] of Object.entries({
    'is dead': broker => broker.kill(),
    'rejects them': broker => broker.call('ACL', 'SETUSER', 'default', '-publish'),
})) {
    exports[
        `limits: at most 16 MB of events wait for a hung broker if the other one ${otherName}`
    ] = scenario(async (world, broker, other) => {
        const brokers = [broker.address, other.address];
        const manager = world.createManager({ brokers, port: undefined });
        const queue = await world.queue({ clusterManagers: [manager] });
        const event = { text: 'x'.repeat(MB) };
        const publish = count => times(count, () => queue.publish(event, 'News'));
        const failures = () => manager.stats().failures.events;

        world.defer(() => manager.destroy());
        await breakBroker(other);
        broker.freeze();
        await world.expectEqual(
            'the broker counts as hung',
            () => manager.stats().brokers[broker.address].state,
            'hung',
        );
        // Two events use up the broker's 2 MB allowance and time out, while the third waits.
        const published = publish(3);

        await world.expectEqual('2 events time out', failures, 2);
        published.push(...publish(25));
        await world.expectEqual('15 more events wait, and 10 fail', failures, 12);
        world.checkMatch(
            'the limit is logged, even right after the timeouts',
            world.warnings,
            '16 MB of events',
        );
        broker.resume();
        await Promise.all(published);
        await world.send(queue);
    });
}

exports['limits: process.exit() waits for events that are still buffered'] = scenario(
    async (world, broker) => {
        await (await world.queue()).subscribe('News', world.receive);
        await world.subscribed(broker);
        world.process(
            `await queue.start();
            await manager.ready();
            messages.forEach(message => queue.publish({ ...message, text: 'x'.repeat(10_000) }, 'News'));
            process.exit();`,
            { messages: times(500, () => world.message()) },
        );
        await world.expect('all events arrive', () => world.lost === 0);
    },
    { brokers: 1 },
);

const FILLER = Buffer.alloc(MB, 'x');

/** What each peer sends after the handshake: a prefix, then parts that repeat forever. */
const HOSTILE_REPLIES = {
    'nested arrays': ['*100000\r\n', `*10000\r\n${':1\r\n'.repeat(10_000)}`],
    'an endless string': ['$500000000000\r\n', FILLER],
    'large unterminated strings': ['', `$${33 * MB}\r\n`, ...times(33, () => FILLER), 'no'],
    'unsolicited replies': ['', '*-1\r\n'.repeat(100_000)],
};

for (const [what, [start, ...parts]] of Object.entries(HOSTILE_REPLIES)) {
    exports[`limits: a hostile peer sends ${what}, and other brokers keep working`] = scenario(
        async (world, broker) => {
            const hostile = await startFakeTcpServer(async socket => {
                await once(socket, 'data').catch(() => {});
                // Pose as a primary, or we'd never write to this peer or read from it.
                socket.write(`+PONG\r\n+OK\r\n$22\r\nrun_id:ab\r\nrole:master\r\n${start}`);
                for (let turn = 0; socket.writable; turn += 1) {
                    await new Promise(resolve => socket.write(parts[turn % parts.length], resolve));
                    await new Promise(setImmediate);
                }
            });
            const grownMb = watchMemory();
            const queue = await world.queue(SAFE);

            world.defer(() => hostile.close());
            await queue.subscribe('News', () => {});
            await world.announce(hostile.port);
            world.traffic(() => world.push(broker, 1));
            await world.flow(300);
            world.stopTraffic();
            await world.expect('all messages arrive', () => world.lost === 0, 2000);
            world.checkAtMost('memory grows by at most 256 MB', grownMb(), 256);
            world.checkAbove('the hostile peer gets connections', hostile.sockets.length, 1);
            // A reader waits 5 s for a reply that's still arriving, which delays shutdown.
            await world.destroy(queue, 15_000);
        },
        { brokers: 1 },
    );
}

/** Builds a zstd frame of `count` blocks, each of which expands one byte to 128 KiB. */
function zstdBomb(count) {
    const zstdBlock = isLast => Buffer.from([2 + Number(isLast), 0, 0x10, 0x20]);
    const header = Buffer.from([0x28, 0xb5, 0x2f, 0xfd, 0, 0x58]);

    return Buffer.concat([header, ...times(count - 1, () => zstdBlock(false)), zstdBlock(true)]);
}

exports['limits: a compression bomb and an oversized message become dead letters'] = scenario(
    async (world, broker) => {
        const member = gzipSync(Buffer.alloc(MB, ' '));
        const errors = [];

        await broker.call(
            'LPUSH',
            'imq:Work',
            Buffer.concat(times(500, () => member)).toString('latin1'),
        );
        await broker.call('LPUSH', 'imq:Work', `Z${zstdBomb(4000).toString('base64')}`);
        await broker.call(
            'EVAL',
            `redis.call('LPUSH', KEYS[1], string.rep('x', 34e6))`,
            1,
            'imq:Work',
        );
        await world.push(broker, 5);
        const grownMb = watchMemory();
        const queue = world.createQueue('Work', SAFE);

        await queue.on('error', error => errors.push(error.message)).start();
        await world.expectEqual(
            'all three become dead letters',
            () => broker.call('LLEN', 'imq:Work:dead-letters'),
            3,
        );
        world.checkAtMost('memory grows by at most 256 MB', grownMb(), 256);
        world.checkEqual(
            `three errors name maxMessageBytes: ${errors}`,
            errors.filter(error => error.includes('maxMessageBytes')).length,
            3,
        );
        world.checkMatch(
            'the oversized message is logged',
            world.warnings,
            /34000000 bytes.*maxMessageBytes.*dead letter/,
        );
        world.checkEqual('stats() counts it', world.manager.stats().failures.tooLarge, 1);
    },
    { brokers: 1 },
);

exports['limits: queueLength() never returns 0 while no broker responds'] = scenario(
    async (world, broker) => {
        const queue = await world.queue();
        const lengths = [];
        const askWhileFrozen = async () => {
            lengths.push(await queue.queueLength());
            broker.freeze();
            lengths.push(await queue.queueLength());
            broker.resume();
            await world.expectEqual(
                'the broker recovers',
                () => world.manager.stats().brokers[broker.address].state,
                'ready',
            );
        };

        await queue.stop();
        await askWhileFrozen();
        await world.push(broker, 7);
        await askWhileFrozen();
        world.checkEqual('it falls back to the last length, but at least 1', lengths, [0, 1, 7, 7]);
        world.checkMatch(
            'the fallback is logged',
            world.warnings,
            /no broker is responding, so queueLength/,
        );
        await queue.start();
    },
    { brokers: 1 },
);

exports['events: channels are spread over the brokers, and interrupted subscriptions are logged'] =
    scenario(async (world, ...brokers) => {
        const queue = await world.queue();

        for (let channel = 0; channel < 40; channel += 1) {
            await queue.publish({}, `Nobody${channel}`);
        }
        world.checkMatch(
            'an event without subscribers is logged',
            world.warnings,
            /imq:Nobody0 had no subscriber/,
        );
        const before = await Promise.all(brokers.map(broker => world.count(broker, 'publish')));

        for (let channel = 0; channel < 20; channel += 1) {
            const subscriber = world.createQueue(`Subscriber${channel}`);

            await subscriber.subscribe(`News${channel}`, world.receive);
            await queue.publish(world.message(), `News${channel}`);
        }
        for (const [index, broker] of brokers.entries()) {
            world.checkAbove(
                'each broker gets a share',
                await world.count(broker, 'publish'),
                before[index] + 2,
            );
        }
        await world.expect('all events arrive', () => world.lost === 0);
        await brokers[0].call('CLIENT', 'KILL', 'TYPE', 'pubsub');
        await world.expectEqual(
            'stats() counts the interruptions',
            () => world.manager.stats().failures.interruptedSubscriptions,
            20,
        );
        world.checkMatch(
            'the interruption is logged',
            world.warnings,
            /subscription to .* was interrupted/,
        );
    });

exports['events: order is preserved while the publisher reconnects'] = scenario(
    async (world, broker) => {
        const subscriber = await world.queue({ clusterManagers: [world.createManager()] });
        const queue = await world.queue({ name: 'Publisher' });
        const numbers = [];

        await subscriber.subscribe(
            'News',
            event => numbers.push(event.number) && world.receive(event),
        );
        const [writer] = await world.connections(broker, 'Publisher:writer');

        await broker.call('CLIENT', 'KILL', 'ID', writer);
        await world.expect(
            'the publisher notices the closed connection',
            () => world.manager.stats().brokers[broker.address].lastError,
        );
        for (let count = 0; count < 200; count += 1) {
            world.publish(queue);
            await sleep(1);
        }
        await world.expect('all events arrive', () => world.lost === 0);
        world.checkEqual(
            'the events are in order',
            numbers,
            numbers.map((_, index) => index + 1),
        );
    },
    { brokers: 1 },
);
