'use strict';

// Messages that crash their consumer or can't be handled at all.

const {
    SAFE,
    deadLetters,
    failureCounts,
    reasons,
    scenario,
    withoutBackoff,
} = require('./helpers.js');

const CRASHES = {
    'process.exit(1)': 'process.exit(1);',
    'an uncaught exception and a graceful shutdown': `
        process.on('uncaughtException', () => queue.destroy().then(() => process.exit(1)));
        setImmediate(() => { throw new Error('poison'); });`,
};

const NO_RETRY_DELAYS = { atLeastOnce: true, retryDelays: [] };

for (const [crash, source, manager] of [
    ...Object.entries(CRASHES),
    ['process.exit(1), even with no retryDelays', 'process.exit(1);', NO_RETRY_DELAYS],
]) {
    exports[`dead letters: a poison message is set aside after five crashes by ${crash}`] =
        scenario(
            async (world, broker) => {
                const packet = JSON.stringify({
                    from: 'Other',
                    id: 'poison',
                    message: { isPoison: true },
                });
                const worker = `queue.on('message', message => message.isPoison ? new Promise(() => { ${source} }) : process.send(message));
            await queue.start();`;
                let crashes = 0;
                let child;
                const pids = [];
                const start = () => {
                    child = world.process(worker, { manager, name: 'Work', options: SAFE });
                    pids.push(child.pid);
                    child.on('message', world.receive).once('exit', () => ++crashes < 8 && start());
                };

                await broker.call('LPUSH', 'imq:Work', packet);
                start();
                await world.expect(
                    'the message becomes a dead letter',
                    withoutBackoff(world, () => broker.call('EXISTS', 'imq:Work:dead-letters')),
                    30_000,
                );
                await world.push(broker, 20);
                await world.expect(
                    'the next worker handles other messages',
                    () => world.lost === 0,
                );
                child.removeAllListeners('exit');
                world.checkEqual('five workers crash', crashes, 5);
                world.checkEqual(
                    'the packet is unchanged',
                    await broker.call('LRANGE', 'imq:Work:dead-letters', 0, -1),
                    [packet],
                );
                const [{ attempts, cause, process: owner }] = await reasons(world);

                world.checkEqual('its reason says so', [cause, attempts], ['crash', 5]);
                world.checkMatch('and names the last of them', owner, `pid:${pids[4]}:`);
                world.checkEqual('its failure count is deleted', await failureCounts(world), []);
            },
            { brokers: 1 },
        );
}

for (const [name, options] of Object.entries({
    'our client': {},
    'a stock client with gzip': { useGzip: true },
})) {
    exports[`dead letters: ${name} gets ERR_DEAD_LETTER`] = scenario(
        async (world, { host, port }) => {
            const { CalculatorClient } = require('../../../../harness/calculator.js');
            const { logger } = world.options;
            const client = options.useGzip
                ? new CalculatorClient({ ...options, host, logger, port })
                : world.createClient(SAFE);
            const worker = `await queue.on('message', () => process.exit(1)).start();`;
            let error;
            let child;
            const start = () => {
                child = world.process(worker, { manager: NO_RETRY_DELAYS, name: 'Calculator' });
                child.once('exit', start);
            };

            world.hasStockQueue = Boolean(options.useGzip);
            await client.start();
            client.double(1).catch(cause => (error = cause));
            start();
            await world.expect(
                'the call fails',
                withoutBackoff(world, () => error, 'Calculator'),
                30_000,
            );
            world.checkEqual('the error has a code', error?.code, 'ERR_DEAD_LETTER');
            world.checkEqual('the error names the method', error?.method, 'double');
            world.checkMatch(
                'the error names the list',
                error?.message,
                'imq:Calculator:dead-letters',
            );
            child.removeAllListeners('exit').kill('SIGKILL');
            world.receive(world.message());
        },
        { brokers: 1, manager: { atLeastOnce: true } },
    );
}

exports['dead letters: an undecodable packet is kept, in a list that a queue can read'] = scenario(
    async (world, broker) => {
        await world.queue(SAFE);
        await broker.call('LPUSH', 'imq:Work', 'no packet');
        await world.expectEqual(
            'the packet becomes a dead letter',
            () => broker.call('LRANGE', 'imq:Work:dead-letters', 0, -1),
            ['no packet'],
        );
        await world.expect('the dead letter is logged', () =>
            /1 packet for imq:Work that cannot be decoded/.test(world.warnings),
        );
        world.checkEqual('stats() counts it', world.manager.stats().queues.Work.deadLetters, 1);
        const [{ attempts, cause, error }] = await reasons(world);

        world.checkEqual(
            'it has a reason',
            [cause, attempts, error.name],
            ['badPacket', 1, 'SyntaxError'],
        );

        await broker.call(
            'LSET',
            'imq:Work:dead-letters',
            0,
            JSON.stringify({ id: 'a', message: world.message() }),
        );
        await world.queue({ name: 'Work:dead-letters', ...SAFE });
    },
    { brokers: 1 },
);

exports['dead letters: a call whose reply keeps failing is set aside, and can be requeued'] =
    scenario(
        async (world, broker, other) => {
            const worker = world.createQueue('Work', SAFE).removeAllListeners();
            let tries = 0;

            await Promise.all(
                [broker, other].map(one => one.call('SET', 'imq:Broken-0:client', '')),
            );
            await worker
                .on('message', (_, to) => ++tries && worker.send('Broken-0:client', { to }))
                .start();
            await world.push(broker, 1);
            await world.expect(
                'the call becomes a dead letter',
                withoutBackoff(world, () => broker.call('EXISTS', 'imq:Work:dead-letters')),
            );
            world.checkEqual('the handler runs five times', tries, 5);
            world.checkEqual('its reason says why', (await reasons(world))[0].cause, 'replyFailed');
            worker.removeAllListeners().on('message', world.receive);
            await other.call(
                'LPUSH',
                'imq:Work',
                await broker.call('RPOP', 'imq:Work:dead-letters'),
            );
        },
        { manager: { atLeastOnce: true } },
    );

exports['dead letters: a reason has the last error, and stays behind when a queue takes its job'] =
    scenario(
        async (world, broker) => {
            const options = { watcherCheckDelay: 100 };
            const fail = (name, error) =>
                world
                    .createQueue(name, options)
                    .removeAllListeners('message')
                    .on('message', async () => Promise.reject(error()))
                    .start();
            const startedAt = Date.now();
            let runs = 0;

            await world.push(broker, 1);
            const packets = await broker.call('LRANGE', 'imq:Work', 0, -1);

            await fail('Work', () =>
                Object.assign(new TypeError(`run ${++runs} \ud83d`), {
                    code: 'EMAIL',
                    token: 'secret',
                }),
            );
            await world.expectEqual('the packet is unchanged', () => deadLetters(world), packets);
            const [{ error, process: owner, time, ...rest }] = await reasons(world);
            const { stack, ...summary } = error;

            world.checkEqual('the reason counts the runs', rest, { attempts: 2, cause: 'error' });
            world.checkEqual('it has the last error', summary, {
                code: 'EMAIL',
                message: 'run 2 \ufffd',
                name: 'TypeError',
            });
            world.checkMatch('and its stack', stack, /^at .*dead-letters\.js:\d+/);
            world.checkMatch('and the process', owner, `pid:${process.pid}:`);
            world.checkAtLeast('and the time', time, startedAt);

            const second = await fail('Work:dead-letters', () => 'no database');

            await world.expectEqual(
                'the next list has its own reason',
                async () => (await reasons(world, 'Work:dead-letters')).map(reason => reason.error),
                [{ message: 'no database' }],
            );
            await world.expectEqual('the first one is deleted', () => reasons(world), []);
            await world.destroy(second);
            await world.queue({ name: 'Work:dead-letters:dead-letters', ...options });
            await world.expectEqual(
                'then the second',
                () => reasons(world, 'Work:dead-letters'),
                [],
            );
        },
        { brokers: 1, manager: { atLeastOnce: true, retryDelays: [0] } },
    );
