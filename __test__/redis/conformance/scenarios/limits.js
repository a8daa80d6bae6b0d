'use strict';

// Every buffer and wait is bounded, and we do no worse than core at those bounds.

const { once } = require('node:events');

const { times } = require('../../../../harness/helpers.js');
const { readInfo } = require('../../../../harness/info.js');
const { block, sleep } = require('../../../../harness/wait.js');
const { MB, SAFE, scenario } = require('./helpers.js');

const packetOf = (message, id = `id-${message.number}`) => JSON.stringify({ id, message });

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
    exports[`limits: only so many events wait for a hung broker if the other one ${otherName}`] =
        scenario(async (world, broker, other) => {
            const brokers = [broker.address, other.address];
            const routing = { writeTimeout: 5000 };
            const manager = world.createManager({ brokers, port: undefined, routing });

            // In a container this small, 64 MB may wait.
            process.constrainedMemory = () => 256 * MB;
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
            published.push(...publish(73));
            await world.expectEqual('63 more events wait, and 10 fail', failures, 12);
            world.checkMatch(
                'the limit is logged, even right after the timeouts',
                world.warnings,
                'no room for more',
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
