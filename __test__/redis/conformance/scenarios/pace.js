'use strict';

// A consumer that meets a backlog. Core's one message per round trip protects its services, so
// without `concurrency`, we must too. See busy-process.js for the pace of a busy event loop.

const { once } = require('node:events');
const { createInterface } = require('node:readline');

const { sum, times } = require('../../../../harness/helpers.js');
const { sleep } = require('../../../../harness/wait.js');
const { SAFE, onAll, scenario } = require('./helpers.js');

/** The most messages in one read, and the number of running handlers at which batching stops. */
const BATCH = 64;

const MODES = {
    default: {},
    safeDelivery: { options: SAFE },
    atLeastOnce: { manager: { atLeastOnce: true } },
};

const backlog = async (world, queue = 'Work') => sum(await onAll(world, 'LLEN', `imq:${queue}`));

/** For handlers that send messages of their own, which `world.settle()` would take for a stall. */
const allFinish = world => world.expectEqual('every message finishes', () => world.lost, 0, 60_000);

/** Adds brokers with a 5 ms round trip, and leaves `count` messages on each. */
async function distantBacklog(world, brokers, count) {
    for (let index = 0; index < brokers; index += 1) {
        const { broker, proxy } = await world.remoteBroker();

        proxy.latency = 5;
        await world.push(broker, count);
    }
}

/** Creates a queue whose messages only count as received if `handler` says so. */
function createWorker(world, options, handler) {
    return world.createQueue('Work', options).removeAllListeners('message').on('message', handler);
}

/** A pool of 10 database connections, where a query fails if `maxWaiting` are already waiting. */
function createPool(maxWaiting) {
    const waiting = [];
    let free = 10;

    return async function query() {
        if (free > 0) {
            free -= 1;
        } else if (waiting.length < maxWaiting) {
            await new Promise(resolve => waiting.push(resolve));
        } else {
            return false;
        }
        await sleep(5);
        if (waiting.length > 0) {
            waiting.shift()();
        } else {
            free += 1;
        }
        return true;
    };
}

for (const [mode, { manager, options }] of Object.entries(MODES)) {
    exports[`pace: a backlog doesn't exhaust a database pool (${mode})`] = {
        brokers: 0,
        manager,
        async run(world) {
            const query = createPool(4 * BATCH);

            await distantBacklog(world, 3, 1000);
            await createWorker(world, options, async job => {
                if (await query()) {
                    world.receive(job);
                }
            }).start();
        },
    };

    exports[`pace: a backlog only starts a limited number of handlers at once (${mode})`] = {
        brokers: 0,
        manager,
        async run(world) {
            let running = 0;
            let peak = 0;

            await distantBacklog(world, 2, 600);
            await createWorker(world, options, async job => {
                peak = Math.max(peak, ++running);
                await sleep(50);
                running -= 1;
                world.receive(job);
            }).start();
            await world.settle(10_000);
            // A batch from each broker, and then at most two messages in each of ten round trips.
            world.checkAtMost('handlers running at once', peak, 2 * (BATCH + 2 * 10));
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
 * Starts a worker in a child process. Each job awaits the expression `work`, which can use the number
 * of jobs `started`, and counts as received once it has finished.
 */
function startDoomedWorker(world, work, manager) {
    const child = world.process(
        `const { setTimeout: sleep } = require('node:timers/promises');
        let started = 0;
        queue.on('message', async ({ number }) => {
            started += 1;
            await (${work});
            require('node:fs').writeSync(1, number + '\\n');
        });
        await queue.start();`,
        { kind: world.kind, manager, name: 'Work' },
    );

    createInterface(child.stdout).on('line', line => world.receive({ number: Number(line) }));
    return child;
}

exports['pace: a killed consumer loses at most a batch per broker more than with core'] = {
    brokers: 0,
    // The comparison with the control allows for half of this.
    inFlight: 2 * 3 * BATCH,
    settleTimeout: 1000,
    async run(world) {
        await distantBacklog(world, 3, 1000);
        const work = `started < 1500 ? sleep(100) : process.kill(process.pid, 'SIGKILL')`;

        await once(startDoomedWorker(world, work), 'close');
        await world.queue();
        await world.expectEqual('a successor takes the rest', () => backlog(world), 0);
    },
};

exports['pace: a killed consumer loses no more messages than its concurrency'] = scenario(
    async (world, ...brokers) => {
        await Promise.all(brokers.map(broker => world.push(broker, 1000)));
        const work = 'started <= 500 ? sleep(1) : new Promise(() => {})';
        const child = startDoomedWorker(world, work, { concurrency: 10 });

        await world.expectEqual('500 jobs finish', () => world.lost, 2500);
        await world.expectEqual('the worker holds 10', () => backlog(world), 2490);
        child.kill('SIGKILL');
        await once(child, 'close');
        await world.queue();
        await world.expectEqual('a successor takes the rest', () => backlog(world), 0);
    },
    { brokers: 3, inFlight: 10, settleTimeout: 1000 },
);
