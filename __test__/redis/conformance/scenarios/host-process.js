'use strict';

// The package runs inside the service's process, and can't control its results, signals, async
// contexts or packets. With `IMQ_CONTROL=always`, these scenarios show core's behavior instead.

const { AsyncLocalStorage } = require('node:async_hooks');
const { randomBytes, randomUUID } = require('node:crypto');
const { subscribe } = require('node:diagnostics_channel');
const { once } = require('node:events');
const { gzipSync } = require('node:zlib');

const { times } = require('../../../../harness/helpers.js');
const imqueue = require('../../../../harness/imqueue.js');
const { SAFE, failureCounts, leases, scenario } = require('./helpers.js');

const MB = 1_000_000;

const linesWith = (world, code) => world.warnings.filter(line => line.endsWith(`[${code}]`));
const errorOf = promise =>
    promise.then(
        () => undefined,
        error => error,
    );

/** Starts a service whose `double(name)` returns `results[name]()` if that's defined. */
async function startService(world, options, results) {
    const { Calculator } = require('../../../../harness/calculator.js');
    const { double } = Calculator.prototype;

    Calculator.prototype.double = name => (results[name] ?? double)(name);
    await world.service(options);
}

const UNSENDABLE = {
    BigInt: () => ({ id: 7n }),
    circular() {
        const row = {};

        return Object.assign(row, { row });
    },
    'no session': () => ({
        toJSON() {
            throw new Error('no session');
        },
    }),
    // Fewer characters than the limit, but more bytes.
    maxMessageBytes: () => 'ü'.repeat(0.6 * MB),
};

for (const [name, manager, options] of [
    ['by default', {}, {}],
    ['with useGzip', {}, { useGzip: true }],
    ['with atLeastOnce', { atLeastOnce: true }, {}],
]) {
    exports[`packets: an unsendable reply reaches the caller as an error, ${name}`] = {
        brokers: 1,
        manager: { ...manager, maxMessageBytes: MB },
        async run(world) {
            await startService(world, options, UNSENDABLE);
            const client = await world.client(options);

            for (const cause of Object.keys(UNSENDABLE)) {
                const [message, answer] = [world.message(), errorOf(client.double(cause))];

                answer.then(error => {
                    world.checkEqual('the error has a code', error?.code, 'ERR_UNSENDABLE_REPLY');
                    world.checkMatch(
                        'the error names the method',
                        error?.message,
                        'Calculator.double()',
                    );
                    world.checkMatch('the error names the cause', error?.message, cause);
                    world.receive(message);
                });
                await world.resolves(`the call that returns "${cause}"`, answer);
            }
            await world.resolves('a later call', world.call(client));
            if (!world.isControl) {
                world.checkMatch(
                    'the failure is logged',
                    linesWith(world, 'unsendableReply'),
                    /BigInt/,
                );
                await world.expectEqual('no lease is left', () => leases(world), []);
                await world.expectEqual(
                    'the outbox empties',
                    () => world.manager.stats().outbox.messages,
                    0,
                );
            }
        },
    };
}

exports['packets: a sender rejects exactly the messages that are too large for a reader'] =
    scenario(
        async (world, broker) => {
            const queue = await world.queue();
            const gzipQueue = await world.queue({ name: 'Zip', useGzip: true });
            const client = await world.client();
            const checkRejected = async (what, promise) =>
                world.checkMatch(
                    `${what} is rejected`,
                    (await errorOf(promise))?.message,
                    /"maxMessageBytes" is 1000000/,
                );
            /** Returns a message whose packet is exactly `bytes` long. */
            const ofSize = (bytes, fields) => {
                const message = { ...fields, text: '' };
                const packet = JSON.stringify({ from: 'Work', id: randomUUID(), message });

                return { ...message, text: 'x'.repeat(bytes - packet.length) };
            };

            await queue.send('Work', ofSize(MB, world.message()));
            await checkRejected('one extra byte', queue.send('Work', ofSize(MB + 1)));
            await checkRejected(
                'a message that only fits once compressed',
                gzipQueue.send('Work', 'x'.repeat(MB)),
            );
            await checkRejected(
                'a message that only fits uncompressed',
                gzipQueue.send('Work', randomBytes(0.7 * MB).toString('base64')),
            );
            await checkRejected('a large event', queue.publish('x'.repeat(MB), 'News'));
            await checkRejected('a large request', client.double('x'.repeat(MB)));
            world.checkEqual('stats() counts all five', world.manager.stats().failures.tooLarge, 5);

            // A resent request has trailing spaces as its redelivery marker, and must still be
            // accepted.
            const largest = {
                id: randomUUID(),
                message: ofSize(MB, world.message()),
                from: 'Work',
            };

            await broker.call('LPUSH', 'imq:Work', `${JSON.stringify(largest)}  `);
        },
        { brokers: 1, manager: { maxMessageBytes: MB } },
    );

const SEND_ALL = `for (const one of messages) await queue.send('Last', one);`;
const KILL = `process.kill(process.pid, 'SIGTERM');`;

/** Ways that an application might react to SIGTERM during a job. Each sends `messages` once. */
const HOSTS = {
    'a NestJS-style hook sends and re-raises it': `process.on('SIGTERM', async function hook() {
        ${SEND_ALL} process.off('SIGTERM', hook); ${KILL} });`,
    'a hook removes all listeners and re-raises it': `process.on('SIGTERM', async () => {
        await new Promise(setImmediate); ${SEND_ALL} process.removeAllListeners('SIGTERM'); ${KILL} });`,
    'a listener re-raises it immediately': `process.once('SIGTERM', () => {
        messages.forEach(one => queue.send('Last', one)); ${KILL} });`,
    'a once() listener re-raises it unless other listeners remain': `process.once('SIGTERM', async () => {
        ${SEND_ALL} if (process.listenerCount('SIGTERM') === 0) ${KILL} });`,
    'a once() listener does so from a callback': `process.once('SIGTERM', () =>
        require('node:util').callbackify(async () => { ${SEND_ALL} })(() => {
            if (process.listenerCount('SIGTERM') === 0) ${KILL} }));`,
    'a listener removes itself and re-raises it unless others remain': `process.on('SIGTERM', function hook() {
        messages.forEach(one => queue.send('Last', one));
        if (process.off('SIGTERM', hook).listenerCount('SIGTERM') === 0) ${KILL} });`,
    'signal-exit is loaded': `require('signal-exit').onExit(() => void messages.forEach(one => queue.send('Last', one)));`,
    'npm forwards a second one': `queue.on('message', () => setTimeout(async () => { ${KILL} ${SEND_ALL} }, 100));`,
};

for (const [name, host] of Object.entries(HOSTS)) {
    exports[`signals: a job finishes after SIGTERM when ${name}`] = {
        brokers: 1,
        env: { IMQ_SHUTDOWN_TIMEOUT: '10000' },
        async run(world, broker) {
            await world.queue({ name: 'Last' });
            await world.push(broker, 1);
            const child = world.process(
                `queue.on('message', async job => {
                    ${KILL}
                    await require('node:timers/promises').setTimeout(400);
                    await queue.send('Last', job);
                });
                ${host}
                await queue.start();`,
                {
                    kind: world.kind,
                    messages: times(10, () => world.message()),
                    name: 'Work',
                    options: SAFE,
                },
            );
            const [code, signal] = await once(child, 'exit');

            world.checkEqual('the process exits cleanly', code ?? signal, 0);
            world.checkEqual('no lease is left', await leases(world), []);
        },
    };
}

exports['signals: a job that outlives destroy(), as in rpc 3, finishes despite a second SIGTERM'] =
    {
        brokers: 1,
        control: false,
        env: { IMQ_SHUTDOWN_TIMEOUT: '10000' },
        async run(world, broker) {
            await world.queue({ name: 'Last' });
            await world.push(broker, 1);
            const child = world.process(
                `mustExitExplicitly();
            const destroyed = new Promise(resolve => process.once('SIGTERM', () => resolve(queue.destroy())));
            queue.on('message', async job => {
                ${KILL}
                await destroyed;
                await new Promise(setImmediate);
                ${KILL}
                await require('node:timers/promises').setTimeout(400);
                ${imqueue.canSendAfterDestroy ? "await queue.send('Last', job);" : 'process.send(job);'}
            });
            await queue.start();`,
                { name: 'Work' },
            );
            const [code, signal] = await once(child.on('message', world.receive), 'close');

            world.checkEqual('the process exits cleanly', code ?? signal, 0);
        },
    };

exports[
    'signals: the process exits if a hook awaits destroy() and its job, then re-raises SIGTERM'
] = scenario(
    async (world, broker) => {
        await world.push(broker, 1);
        const child = world.process(
            `let finish;
            const running = new Promise(resolve => (finish = resolve));
            // Stands in for an HTTP server, which keeps the process alive.
            setInterval(() => {}, 1000);
            process.once('SIGTERM', async () => {
                await queue.destroy();
                setTimeout(finish, 100);
                await running;
                ${KILL}
            });
            await queue.on('message', job => { process.send(job); ${KILL} return running; }).start();`,
            { name: 'Work' },
        );

        await world.resolves(
            "once(child, 'close')",
            once(child.on('message', world.receive), 'close'),
        );
    },
    { brokers: 1 },
);

exports["signals: a queue stops reading after SIGTERM, and warns if the process doesn't exit"] =
    scenario(
        async (world, broker) => {
            await world.send(await world.queue());
            await world.expectEqual('it reads until then', () => world.lost, 0);
            process.once('SIGTERM', () => {}).kill(process.pid, 'SIGTERM');
            await world.expectMatch(
                'signalIgnored is logged',
                () => linesWith(world, 'signalIgnored'),
                'Work stopped taking messages after SIGTERM',
            );
            world.checkEqual(
                'it has no reader',
                await world.connections(broker, 'Work:reader'),
                [],
            );
        },
        { brokers: 1 },
    );

exports['signals: SIGTERM flushes the last messages of a destroyed queue'] = {
    brokers: 1,
    control: false,
    env: { IMQ_SHUTDOWN_TIMEOUT: '10000' },
    async run(world, broker) {
        const send = "messages.forEach(one => queue.send('Last', one));";
        const [before, after] = imqueue.canSendAfterDestroy
            ? ['await queue.destroy();', '']
            : ['', 'queue.destroy();'];
        const child = world.process(
            `await queue.start(); await queue.send('Nobody', {}); await manager.flush(); ${before}
            process.once('message', () => { ${send} ${after} ${KILL} }).send('ready');`,
            { messages: times(10, () => world.message()) },
        );

        await once(child, 'message');
        // Redis discards a paused write if its sender disconnects, so the process has to wait.
        await broker.call('CLIENT', 'PAUSE', 300, 'WRITE');
        child.send('go');
        await once(child, 'exit');
        await world.queue({ name: 'Last' });
    },
};

exports[
    'signals: a second signal, sent later, cuts the shutdown short without counting as a failure'
] = scenario(
    async (world, broker) => {
        await world.push(broker, 1);
        const child = world.process(
            `queue.on('message', () => new Promise(() => { setInterval(() => { ${KILL} }, 300); }));
            await queue.start();`,
            { name: 'Work', options: SAFE },
        );

        world.checkEqual(
            "the process exits with SIGTERM's code",
            (await once(child, 'exit'))[0],
            143,
        );
        world.checkEqual('the job is requeued', await broker.call('LLEN', 'imq:Work'), 1);
        world.checkEqual('no crash is counted', await failureCounts(world), []);
        await world.queue(SAFE);
    },
    { brokers: 1, env: { IMQ_SHUTDOWN_TIMEOUT: '60000' } },
);

exports["async context: enterWith() in an event handler doesn't leak into message handlers"] = {
    brokers: 1,
    async run(world, broker) {
        const storage = new AsyncLocalStorage();
        const subscriber = await world.queue({ name: 'Subscriber' });
        const worker = world.own(new imqueue.core.ClusteredRedisQueue('Work', world.options));

        worker.on('message', message => storage.getStore() === undefined && world.receive(message));
        await worker.start();
        await subscriber.subscribe('News', event => {
            storage.enterWith('tenant A');
            world.receiveEvent(event);
        });
        await world.subscribed(broker);
        await world.publish(subscriber);
        await world.expect('the event arrives', () => world.lost === 0);
        await world.push(broker, 20);
    },
};

exports['async context: every user callback starts in an empty async context'] = scenario(
    async (world, broker) => {
        const storage = new AsyncLocalStorage();
        const called = new Set();
        const spy = (name, result) => () => {
            world.checkEqual(`${name} has no async context`, storage.getStore(), undefined);
            storage.enterWith(name);
            called.add(name);
            return result;
        };
        const log = spy('the logger');

        subscribe('imqueue-udp-cluster:log', spy('a diagnostics subscriber'));
        const queue = await storage.run('the first request', () => {
            const manager = world.createManager({
                credentials: spy('credentials', { password: 'any', username: 'default' }),
                logger: { error: log, info: log, log, warn: log },
            });

            manager.on('add', spy('a manager listener'));
            return world.queue({ clusterManagers: [manager] });
        });

        queue.on('message', spy('a handler')).on('error', spy('an error listener'));
        await queue.subscribe('News', spy('a first event handler'));
        await queue.subscribe('News', spy('a second event handler'));
        await world.subscribed(broker);
        await broker.call('SET', 'imq:Text', 'no list');
        for (let round = 0; round < 6; round += 1) {
            await queue.send('Text', {}, 0, spy('onError'));
            await broker.call('PUBLISH', 'imq:News', '{}');
            await broker.call('LPUSH', 'imq:Work', 'no packet');
            await world.push(broker, 2);
            await world.expect('the messages arrive', () => world.lost === 0);
        }
        await world.expectEqual('all nine callbacks run', () => called.size, 9);
    },
    { brokers: 1, env: { IMQ_SEND_INIT_TIMEOUT: '1000' } },
);

for (const [name, manager] of [
    ['safeDelivery', {}],
    ['atLeastOnce', { atLeastOnce: true }],
]) {
    exports[
        `packets: only packets with the same UUID and content count as duplicates, with ${name}`
    ] = {
        brokers: 1,
        manager,
        async run(world, broker) {
            const uuid = randomUUID();
            const gzip = json => gzipSync(json).toString('latin1');
            const packet = (id, message) => JSON.stringify({ id, message, from: 'cron' });
            const queue = world.own(
                new imqueue.core.ClusteredRedisQueue('Work', { ...world.options, ...SAFE }),
            );
            const packets = [
                ...times(5, () => packet('nightly', 'report')),
                ...times(5, () => packet('x'.repeat(36), 'report')),
                ...times(5, () => packet(undefined, { id: uuid })),
                ...times(5, index => packet(uuid, index)),
                ...(world.isControl ? [] : times(5, () => gzip(packet('nightly', 'report')))),
            ];
            const expected = packets.map(() => world.message());

            queue.on('message', () => world.receive(expected.pop() ?? {}));
            await queue.start();
            await broker.call('LPUSH', 'imq:Work', ...packets);
            await world.expect('all messages are handled', () => world.lost === 0);
            if (!world.isControl) {
                const duplicates = () => world.manager.stats().queues.Work.duplicates;
                const zipped = gzip(packet(randomUUID(), 'report'));

                world.checkEqual('none counts as a duplicate', duplicates(), 0);
                expected.push(world.message());
                await broker.call('LPUSH', 'imq:Work', packet(uuid, 0), zipped, zipped);
                await world.expectEqual('real duplicates are counted', duplicates, 2);
            }
        },
    };
}

/**
 * Ways that a handler can shut down its own worker, whether the job then runs again, and the
 * manager's options.
 */
const EXITS = {
    'destroy()': ['await mustFinish(queue.destroy());', true],
    'destroy() and then rejects': [
        "await mustFinish(queue.destroy()); throw new Error('no');",
        true,
    ],
    'destroy() with atLeastOnce': [
        'await mustFinish(queue.destroy());',
        true,
        { atLeastOnce: true },
    ],
    'process.exit()': ['process.exit();', true],
    'stop() and a deferred destroy()': [
        'await mustFinish(queue.stop()); setImmediate(() => mustFinish(queue.destroy()));',
        false,
        { atLeastOnce: true },
    ],
    // The way that the warning recommends, where the handler itself ends the wait.
    'a function that waits for it, and then for setImmediate(),': [
        `await mustFinish(queue.stop());
        let onFinished;
        new Promise(resolve => (onFinished = resolve)).then(() => setImmediate(() => mustFinish(queue.destroy())));
        try { await new Promise(setImmediate); } finally { onFinished(); }`,
        false,
        { atLeastOnce: true },
    ],
};

for (const [name, [exit, runsAgain, manager]] of Object.entries(EXITS)) {
    exports[
        `process: a job that calls ${name} ${runsAgain ? 'is requeued with a warning' : 'only runs once'}`
    ] = {
        brokers: 1,
        control: !runsAgain,
        async run(world, broker) {
            await world.push(broker, 1);
            const child = world.process(
                `const print = text => require('node:fs').writeSync(1, text + '\\n');
                require('node:diagnostics_channel').subscribe('imqueue-udp-cluster:log', ({ message }) => print(message));
                queue.on('message', async () => { print('ran'); ${exit} });
                await queue.start();
                ${world.isControl ? 'setTimeout(process.exit, 2000);' : ''}`,
                {
                    kind: world.kind,
                    manager: world.isControl ? {} : manager,
                    name: 'Work',
                    options: SAFE,
                },
            );
            const exited = once(child, 'exit');
            const output = (await child.stdout.toArray()).join('');
            const isWarned =
                /runs? again\. To let handlers finish first, await manager\.shutdown\(\)/.test(
                    output,
                );

            world.checkMatch('the job runs', output, 'ran\n');
            world.checkEqual('the process exits cleanly', (await exited)[0], 0);
            world.checkEqual(
                `a warning is logged only if the job will run again: ${output}`,
                isWarned,
                runsAgain,
            );
            world.checkEqual(
                'the job is requeued only if it was interrupted',
                await broker.call('LLEN', 'imq:Work'),
                Number(runsAgain),
            );
            world.checkEqual('no lease is left', await leases(world), []);
            world.receive({ number: 1 });
        },
    };
}
