'use strict';

// A consumer that meets a backlog. Core's one message per round trip protects its services, so
// without `concurrency`, we must too. With leases, calls are batched until 64 of them are running.
// See unreturned-work.js for jobs, and busy-process.js for the pace of a busy event loop.

const { once } = require('node:events');
const { createInterface } = require('node:readline');

const { Redis } = require('ioredis');

const { times } = require('../../../../harness/helpers.js');
const { block, sleep } = require('../../../../harness/wait.js');
const {
    MODES,
    backlog,
    createPool,
    createWorker,
    distantBacklog,
    pushCalls,
} = require('./backlog-helpers.js');
const { scenario } = require('./helpers.js');

/** The most calls in one leased read, and the number of running handlers at which that stops. */
const BATCH = 64;

/** For handlers that send messages of their own, which `world.settle()` would take for a stall. */
const allFinish = world => world.expectEqual('every message finishes', () => world.lost, 0, 60_000);

/** Uses the CPU, for times that are too short for `block()`. */
function compute(ms) {
    for (const end = performance.now() + ms; performance.now() < end;);
}

for (const [mode, { manager, options }] of Object.entries(MODES)) {
    /** How many handlers can be running before calls drop to core's pace. */
    const limit = mode === 'default' ? 0 : BATCH;

    exports[`pace: a backlog doesn't exhaust a database pool (${mode})`] = {
        brokers: 0,
        manager,
        async run(world) {
            const query = createPool(
                times(10, () => () => sleep(5)),
                4 * BATCH,
            );

            await distantBacklog(world, 3, 1000, 'calls');
            await createWorker(world, options, async call => {
                if (await query()) {
                    world.receive(call);
                }
            }).start();
        },
    };

    exports[`pace: handlers that compute and then query don't exhaust a pool (${mode})`] = {
        brokers: 1,
        manager,
        async run(world, broker) {
            // The broker doubles as the database, so that a loaded machine stalls both or neither.
            const clients = times(10, () => new Redis(broker.port, broker.host));
            const connections = clients.map(client => () => client.get('row'));
            const query = createPool(connections, 4 * BATCH);

            world.defer(() => clients.forEach(client => client.disconnect()));
            await Promise.all(connections.map(connection => connection()));
            await world.push(broker, 2000);
            await pushCalls(world, broker, 4000);
            await createWorker(world, options, async message => {
                compute(0.5);
                // A connection finishes one query per turn, so the pool finishes two messages at most.
                for (let count = 0; count < 5; count += 1) {
                    world.check('a query gets a connection', await query());
                }
                world.receive(message);
            }).start();
        },
    };

    exports[`pace: past the limit, a broker never starts two messages in one turn (${mode})`] = {
        brokers: 3,
        manager,
        async run(world, ...brokers) {
            const COUNT = 300;
            const finishers = [];
            const lastTurns = brokers.map(() => -1);
            let turn = 0;
            let immediate;

            // Each turn is long enough for every reader to pop its next message.
            (function nextTurn() {
                turn += 1;
                immediate = setImmediate(nextTurn);
                block(2);
            })();
            for (const broker of brokers) {
                await pushCalls(world, broker, COUNT);
            }
            await createWorker(world, options, call => {
                const broker = Math.floor((call.number - 1) / COUNT);

                // Each broker can still deliver the batch that it was reading at the limit.
                if (finishers.length >= limit && (call.number - 1) % COUNT >= 2 * limit) {
                    world.checkAbove('the turn of each start', turn, lastTurns[broker]);
                }
                lastTurns[broker] = turn;
                compute(0.5);
                world.receive(call);
                return new Promise(resolve => finishers.push(resolve));
            }).start();
            await allFinish(world);
            clearImmediate(immediate);
            finishers.forEach(finish => finish());
        },
    };

    exports[`pace: a backlog only starts a limited number of handlers at once (${mode})`] = {
        brokers: 0,
        manager,
        async run(world) {
            let running = 0;
            let peak = 0;

            await distantBacklog(world, 2, 600, 'calls');
            await createWorker(world, options, async call => {
                peak = Math.max(peak, ++running);
                await sleep(50);
                running -= 1;
                world.receive(call);
            }).start();
            await world.settle(10_000);
            // Any batch from each broker, and then at most two messages in each of ten round trips.
            world.checkAtMost('handlers running at once', peak, 2 * (limit + 2 * 10));
        },
    };

    exports[`pace: a service that calls itself answers a backlog of calls (${mode})`] = {
        brokers: 3,
        manager,
        async run(world) {
            const client = await world.client(options);
            // `echo` calls `double`, whose request has to wait behind every other `echo`.
            const calls = times(1500, () => client.remoteCall(world.message(), 'echo'));

            await world.expectEqual('the calls wait', () => backlog(world, 'Calculator'), 1500);
            const service = world.createService(options);

            service.echo = message => world.call(client).then(() => message);
            await service.start();
            calls.forEach(call => call.then(world.receive));
            await allFinish(world);
        },
    };
}

exports["pace: a worker's limit doesn't stall a service that calls itself"] = {
    control: false,
    manager: { atLeastOnce: true, concurrency: { Work: 2 } },
    async run(world, broker) {
        const [client, service] = [await world.client(), world.createService()];
        const answered = Promise.withResolvers();
        let started = 0;

        await world.push(broker, 10);
        await createWorker(world, {}, async job => {
            started += 1;
            await answered.promise;
            world.receive(job);
        }).start();
        const calls = times(150, () => client.remoteCall(world.message(), 'echo'));

        await world.expectEqual('the calls wait', () => backlog(world, 'Calculator'), 150);
        service.echo = message => world.call(client).then(() => message);
        await service.start();
        calls.forEach(call => call.then(world.receive));
        await world.expectEqual('every call is answered', () => world.lost, 10);
        world.checkEqual('the worker stays at its limit', started, 2);
        answered.resolve();
        await allFinish(world);
    },
};

exports['pace: jobs that each wait for a second job on their own queue all finish'] = {
    brokers: 3,
    async run(world, ...brokers) {
        const waiting = new Map();

        await Promise.all(brokers.map(broker => world.push(broker, 500)));
        const queue = createWorker(world, {}, async job => {
            if (waiting.has(job.number)) {
                waiting.get(job.number)();
            } else {
                const second = world.message();

                await new Promise(resolve => {
                    waiting.set(second.number, resolve);
                    queue.send('Work', second);
                });
            }
            world.receive(job);
        });

        await queue.start();
        await allFinish(world);
    },
};

/**
 * Starts a worker in a child process. Each handler awaits the expression `work`, which can use the
 * message's `number` and how many have `started`. A message counts as received once it has finished.
 */
function startDoomedWorker(world, work, settings) {
    const child = world.process(
        `const { setTimeout: sleep } = require('node:timers/promises');
        let started = 0;
        queue.on('message', async ({ number }) => {
            started += 1;
            await (${work});
            require('node:fs').writeSync(1, number + '\\n');
        });
        await queue.start();`,
        { ...settings, kind: world.kind, name: 'Work' },
    );

    createInterface(child.stdout).on('line', line => world.receive({ number: Number(line) }));
    return child;
}

const KILL = `process.kill(process.pid, 'SIGKILL')`;

async function takeTheRest(world) {
    await world.queue();
    await world.expectEqual('a successor takes the rest', () => backlog(world), 0);
}

/** What each call does, and how many calls a kill may lose per broker. */
const KILLED_CALLS = {
    'quick calls': ['undefined', 2],
    // A call takes four round trips, so those that are running are lost too.
    '20 ms calls': ['sleep(20)', 6],
};

for (const [calls, [work, allowed]] of Object.entries(KILLED_CALLS)) {
    exports[`pace: three SIGKILLs in a backlog of ${calls} lose about as many as with core`] = {
        brokers: 0,
        inFlight: 3 * 3 * allowed,
        settleTimeout: 1000,
        async run(world) {
            await distantBacklog(world, 3, 600, 'calls');
            for (let kills = 0; kills < 3; kills += 1) {
                await once(startDoomedWorker(world, `started < 400 ? ${work} : ${KILL}`), 'close');
            }
            await takeTheRest(world);
        },
    };
}

exports['pace: a SIGKILL in a queue with calls and then jobs loses at most two messages'] = {
    brokers: 0,
    inFlight: 2,
    settleTimeout: 1000,
    async run(world) {
        const CALLS = 200;

        await distantBacklog(world, 1, CALLS, 'calls');
        await world.push(world.fleet.brokers[0], 200);
        // The first job kills the worker. A batch that was read for the calls would hold more jobs.
        await once(startDoomedWorker(world, `number > ${CALLS} && ${KILL}`), 'close');
        await takeTheRest(world);
    },
};

exports['pace: with readBatchSize, a SIGKILL loses at most two batches of calls per broker'] =
    scenario(
        async world => {
            const options = { readBatchSize: 10 };

            await distantBacklog(world, 3, 400, 'calls');
            await once(startDoomedWorker(world, `started > 600 && ${KILL}`, { options }), 'close');
            await takeTheRest(world);
        },
        { brokers: 0, inFlight: 3 * 2 * 10, settleTimeout: 1000 },
    );

exports['pace: a killed consumer loses no more messages than its concurrency'] = scenario(
    async (world, ...brokers) => {
        await Promise.all(brokers.map(broker => world.push(broker, 1000)));
        const work = 'started <= 500 ? sleep(1) : new Promise(() => {})';
        const child = startDoomedWorker(world, work, { manager: { concurrency: 10 } });

        await world.expectEqual('500 jobs finish', () => world.lost, 2500);
        await world.expectEqual('the worker holds 10', () => backlog(world), 2490);
        child.kill('SIGKILL');
        await once(child, 'close');
        await takeTheRest(world);
    },
    { brokers: 3, inFlight: 10, settleTimeout: 1000 },
);

/** What a worker does right after its 100th job has finished. */
const ENDINGS = {
    'stop()': 'queue.stop()',
    'destroy()': 'queue.destroy()',
    SIGTERM: `process.kill(process.pid, 'SIGTERM')`,
    'process.exit()': 'process.exit()',
    'a blocked event loop': 'block(120_000)',
};

/** Starts a worker whose turns are so long that it's always holding a job from each broker. */
async function startPacedWorker(world, ending, settings) {
    const child = world.process(
        `const block = ${block};
        let finished = 0;
        const keepBusy = () => (block(5), setImmediate(keepBusy).unref());

        process.channel.ref();
        await queue.on('message', ({ number }) => {
            require('node:fs').writeSync(1, number + '\\n');
            if (++finished === 100) process.nextTick(() => ${ending});
        }).start();
        await manager.ready();
        process.send('started', keepBusy);`,
        { ...settings, name: 'Work' },
    );

    await once(child, 'message');
    return child;
}

for (const [mode, settings] of Object.entries(MODES)) {
    for (const [name, ending] of Object.entries(ENDINGS)) {
        exports[`pace: a held message runs once or is requeued in order on ${name} (${mode})`] =
            scenario(
                async (world, ...brokers) => {
                    const COUNT = 500;
                    const child = await startPacedWorker(world, ending, settings);
                    const started = [];
                    const waiting = async broker =>
                        (await broker.call('LRANGE', 'imq:Work', 0, -1))
                            .map(packet => JSON.parse(packet).message.number)
                            .toReversed();

                    createInterface(child.stdout).on('line', line => {
                        started.push(Number(line));
                        world.receive({ number: Number(line) });
                    });
                    await Promise.all(brokers.map(broker => world.push(broker, COUNT)));
                    await world.expectAtLeast('100 jobs finish', () => started.length, 100);
                    for (const [index, broker] of brokers.entries()) {
                        const pushed = times(COUNT, offset => index * COUNT + offset + 1);

                        await world.expectEqual(
                            'the jobs that have not run are in Redis, in order',
                            async () => [
                                ...started.filter(number => pushed.includes(number)),
                                ...(await waiting(broker)),
                            ],
                            pushed,
                        );
                    }
                    await world.queue(settings.options);
                },
                { manager: settings.manager },
            );
    }
}
