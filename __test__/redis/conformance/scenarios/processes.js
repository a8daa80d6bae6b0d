'use strict';

// A service process's event loop, async contexts and shutdown.

const { AsyncLocalStorage } = require('node:async_hooks');
const { execFileSync } = require('node:child_process');
const { once } = require('node:events');
const { Worker } = require('node:worker_threads');

const { times } = require('../../../../harness/helpers.js');
const { block, sleep } = require('../../../../harness/wait.js');
const length = async (brokers, key = 'imq:Work') =>
    (await Promise.all(brokers.map(broker => broker.call('LLEN', key)))).reduce(
        (sum, one) => sum + one,
    );

exports["a blocked event loop doesn't delay sends"] = {
    brokers: 1,
    control: false,
    async run(world, broker) {
        const queue = await world.queue({ name: 'Sender' });
        const waitsForTen = `const redis = new (require('ioredis'))(${broker.port});
            (async () => { while (await redis.llen('imq:Work') < 10); process.exit() })()`;

        times(10, () => world.send(queue));
        execFileSync(process.execPath, ['--eval', waitsForTen], { timeout: 10_000 });
        await world.queue();
    },
};

const SEND = `await queue.start(); await queue.send('Nobody', {}); const send = () => messages.forEach(one => queue.send('Work', one));`;
const EXITS = {
    'process.exit()': `${SEND} send(); process.exit();`,
    'exit, even from an exit listener': `${SEND} process.on('exit', send); process.exit();`,
    SIGTERM: `${SEND} send(); process.kill(process.pid, 'SIGTERM');`,
    'destroy()': `${SEND} send(); await mustFinish(queue.destroy());`,
};

for (const [exit, source] of Object.entries(EXITS)) {
    exports[`pending sends are flushed on ${exit}`] = {
        control: false,
        async run(world) {
            const child = world.process(source, { messages: times(500, () => world.message()) });

            world.checkEqual('the process exits cleanly', (await once(child, 'exit'))[0], 0);
            await world.queue();
        },
    };
}

exports['process.exit() in a handler loses none of the backlog'] = {
    control: false,
    async run(world, ...brokers) {
        await Promise.all(brokers.map(broker => world.push(broker, 500)));
        const child = world.process(
            `let count = 0;
            queue.on('message', message => { require('node:fs').writeSync(1, message.number + '\\n'); ++count === 300 && process.exit(); });
            await queue.start();`,
            { name: 'Work' },
        );

        (await child.stdout.toArray())
            .join('')
            .trim()
            .split('\n')
            .forEach(line => world.receive({ number: Number(line) }));
        await world.queue();
    },
};

exports['SIGTERM is left to the application if it has its own listener'] = {
    control: false,
    async run(world) {
        const child = world.process(
            `await queue.start();
            process.once('SIGTERM', () => setTimeout(async () => { await queue.send('Work', messages[0]); process.exit(7); }, 300));
            process.kill(process.pid, 'SIGTERM');`,
            { messages: [world.message()] },
        );

        world.checkEqual('the listener picks the exit code', (await once(child, 'exit'))[0], 7);
        await world.queue();
    },
};

for (const [suffix, options] of [
    ['', {}],
    [', with readBatchSize', { readBatchSize: 64 }],
]) {
    exports[`a rolling restart with SIGTERM loses no calls${suffix}`] = {
        async run(world) {
            let service = await world.serviceProcess(options);
            const client = await world.client();

            world.traffic(() => times(5, () => world.call(client)));
            for (let round = 0; round < 4; round += 1) {
                const next = await world.serviceProcess(options);

                await world.destroy(service);
                service = next;
            }
        },
    };
}

exports['messages sent by a worker thread survive terminate()'] = {
    control: false,
    async run(world) {
        await world.queue();
        for (let round = 0; round < 5; round += 1) {
            const messages = times(20, () => world.message());
            const source = world.script(
                `queue.on('message', () => {}); ${SEND} send(); require('node:worker_threads').parentPort.postMessage('sent');`,
                { messages },
            );
            const worker = new Worker(source, { eval: true });

            await once(worker, 'message');
            await worker.terminate();
        }
    },
};

exports['two workers share slow messages evenly, even right after many fast ones'] = {
    brokers: 1,
    control: false,
    async run(world, broker) {
        const counts = [0, 0];
        const source = `queue.on('message', async ({ isSlow, number }) => {
            await 0;
            if (isSlow) { (${block})(40); process.send(number); }
        }); await queue.start();`;
        const packet = message => JSON.stringify({ from: 'Other', id: 'id', message });

        for (const index of counts.keys()) {
            const child = world.process(source, { name: 'Work' }).on('message', number => {
                counts[index] += 1;
                world.receive({ number });
            });

            await world.connected([broker], `Work:reader:pid:${child.pid}:`);
        }
        await broker.call(
            'LPUSH',
            'imq:Work',
            ...times(5000, () => packet({})),
            ...times(40, () => packet({ ...world.message(), isSlow: true })),
        );
        // Each one takes a round trip, which is several milliseconds on a busy machine.
        await world.expectAtMost('the fast ones are read', () => length([broker]), 40, 60_000);
        await world.expect('all messages are handled', () => world.lost === 0);
        world.checkAtLeast(`each worker gets a fair share: ${counts}`, Math.min(...counts), 14);
    },
};

exports['a queue only takes messages while it has a listener'] = {
    control: false,
    async run(world, ...brokers) {
        const queue = world.createQueue().removeAllListeners();

        await queue.start();
        await Promise.all(times(100, () => world.send(queue)));
        await world.expectEqual('all messages wait in Redis', () => length(brokers), 100);
        queue.once('message', world.receive);
        await world.expectEqual(
            'exactly one message is taken',
            async () => ({ lost: world.lost, waiting: await length(brokers) }),
            { lost: 99, waiting: 99 },
        );
        queue.on('message', world.receive);
    },
};

for (const safeDelivery of [false, true]) {
    exports[`stop() in the middle of a batch preserves order (safeDelivery: ${safeDelivery})`] = {
        brokers: 1,
        control: false,
        async run(world, broker) {
            const queue = world.createQueue('Work', { safeDelivery });
            let [last, stopped] = [0];

            queue.on('message', ({ number }) => {
                world.checkEqual('messages arrive in order', number, ++last);
                world.check('no handler starts after stop()', !stopped);
                stopped = number % 100 === 0 && queue.stop();
            });
            await world.push(broker, 500);
            for (let round = 1; round <= 5; round += 1) {
                stopped = undefined;
                await queue.start();
                await world.expect('the queue stops', () => stopped);
                await stopped;
                world.checkEqual(
                    'the rest wait in Redis',
                    await length([broker]),
                    500 - 100 * round,
                );
            }
        },
    };
}

exports['handler failures are emitted as errors, and send() rejects bad arguments'] = {
    brokers: 1,
    control: false,
    async run(world) {
        const queue = await world.queue();
        const [errors, unhandled] = [[], []];

        process.on('unhandledRejection', error => unhandled.push(error.message));
        queue.on('error', error => errors.push(error.message));
        queue.prependListener('message', () => JSON.parse('{'));
        queue.on('message', () => Promise.reject(new Error('rejected')));
        await Promise.all(times(10, () => world.send(queue)));
        await world.expectEqual('each failure is emitted', () => errors.length, 20);
        await world.expectEqual(
            'each rejection is also unhandled',
            () => unhandled,
            times(10, () => 'rejected'),
        );
        for (const [message, delay, Type] of [
            [{ big: 1n }, 0, TypeError],
            [{}, Infinity, RangeError],
            [{}, 'soon', RangeError],
        ]) {
            const error = await queue.send('Work', message, delay).catch(reason => reason);

            world.check(`send() rejects with a ${Type.name}: ${error}`, error instanceof Type);
        }
    },
};

exports["handlers don't inherit another request's async context"] = {
    control: false,
    manager: { atLeastOnce: true },
    async run(world) {
        const storage = new AsyncLocalStorage();
        const queue = await storage.run('first request', () =>
            world.queue({ clusterManagers: [world.createManager()] }),
        );
        const handler = () => {
            world.checkEqual('the handler has no async context', storage.getStore(), undefined);
        };

        queue.on('message', handler);
        await storage.run('second request', () => queue.subscribe('News', handler));
        world.traffic(() =>
            storage.run(world.sent, () => world.send(queue) && queue.publish({}, 'News')),
        );
        await world.flow(50);
    },
};

exports['a queue keeps working under fake timers'] = {
    control: false,
    async run(world) {
        const queue = await world.queue();
        const received = once(queue, 'message');
        const { mock } = require('node:test');

        process.removeAllListeners('warning');
        mock.timers.enable();
        await world.send(queue, 50);
        await received;
        mock.timers.reset();
    },
};

exports['1,000 clients reconnect without tying up the event loop'] = {
    brokers: 1,
    control: false,
    async run(world, broker) {
        const queues = times(1000, index => world.createQueue(`Client-${index}:client`));
        const readers = async () => (await world.connections(broker, 'reader')).length;

        await Promise.all(queues.map(queue => queue.start()));
        await world.expectEqual('every client connects', readers, 1000);
        const before = performance.eventLoopUtilization();

        await broker.call('CLIENT', 'KILL', 'TYPE', 'normal');
        await sleep(1000);
        world.checkBelow(
            'the event loop is busy for less than 500 ms',
            performance.eventLoopUtilization(before).active,
            500,
        );
        await world.expectEqual('every client reconnects', readers, 1000);
        await Promise.all(queues.map(queue => queue.send(queue.name, world.message())));
    },
};

exports['a process that never stops sending still exits on SIGTERM'] = {
    brokers: 0,
    control: false,
    async run(world) {
        const { broker, proxy } = await world.remoteBroker();
        const child = world.process(
            `${SEND} send(); setInterval(() => queue.send('Nobody', {}), 2);`,
            {
                messages: [world.message()],
            },
        );

        proxy.latency = 50;
        await world.expectAbove(
            'the process is sending',
            () => length([broker], 'imq:Nobody'),
            100,
        );
        child.kill('SIGTERM');
        await world.resolves("once(child, 'exit')", once(child, 'exit'), 4000);
        await world.queue({ brokers: [broker] });
    },
};

exports['SIGTERM lets running handlers finish'] = {
    brokers: 1,
    control: false,
    async run(world, broker) {
        await world.push(broker, 1);
        const child = world.process(
            `queue.on('message', async ({ number }) => {
                process.kill(process.pid, 'SIGTERM');
                await require('node:timers/promises').setTimeout(300);
                require('node:fs').writeSync(1, String(number));
            });
            await queue.start();`,
            { name: 'Work' },
        );

        world.receive({ number: Number((await child.stdout.toArray()).join('')) });
    },
};

exports['process.exit() in an event handler requeues the batch waiting behind it'] = {
    brokers: 1,
    control: false,
    async run(world, broker) {
        const child = world.process(
            `await queue.on('message', () => {}).start();
            await queue.subscribe('News', () => process.exit());
            await require('node:events').once(process, 'message');
            require('node:fs').writeSync(1, 'blocks');
            (${block})(2000);`,
            { name: 'Work' },
        );

        await world.connected([broker], 'Work:reader');
        await world.subscribed(broker);
        child.send('block');
        await once(child.stdout, 'data');
        await broker.call('PUBLISH', 'imq:News', '{}');
        await world.push(broker, 1);
        await once(child, 'exit');
        await world.queue();
    },
};
