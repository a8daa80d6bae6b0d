'use strict';

// Listeners that start work without returning it, which core allows. Only core's pace keeps a
// backlog of such jobs from starting all at once.

const { once } = require('node:events');
const { createInterface } = require('node:readline');

const { times } = require('../../../../harness/helpers.js');
const { sleep } = require('../../../../harness/wait.js');
const {
    MODES,
    backlog,
    createPool,
    createWorker,
    distantBacklog,
    pushCalls,
} = require('./backlog-helpers.js');

const LISTENERS = {
    'a listener': work => job => void work(job),
    'an async listener': work => async job => void work(job),
};

for (const [mode, { manager, options }] of Object.entries(MODES)) {
    for (const [name, wrap] of Object.entries(LISTENERS)) {
        exports[`pace: ${name} that doesn't return its work doesn't flood a pool (${mode})`] = {
            brokers: 0,
            manager,
            async run(world) {
                const query = createPool(
                    times(10, () => () => sleep(5)),
                    100,
                );
                const work = async job => (await query()) && world.receive(job);

                await distantBacklog(world, 3, 500);
                await createWorker(world, options, wrap(work)).start();
            },
        };
    }
}

for (const [mode, { manager, options }] of Object.entries(MODES)) {
    exports[
        `pace: jobs among calls start one per turn, and only leased calls are batched (${mode})`
    ] = {
        brokers: 1,
        control: false,
        manager,
        async run(world, broker) {
            const turns = { calls: [], jobs: [] };
            let [immediate, last, turn] = [undefined, 0, 0];

            (function nextTurn() {
                turn += 1;
                immediate = setImmediate(nextTurn);
            })();
            await pushCalls(world, broker, 200);
            await world.push(broker, 100);
            await pushCalls(world, broker, 1000);
            await createWorker(world, options, message => {
                turns[message.from ? 'calls' : 'jobs'].push(turn);
                world.checkEqual('messages start in order', message.number, ++last);
                world.receive(message);
            }).start();
            await world.settle(10_000);
            clearImmediate(immediate);
            world.checkEqual('each job has its own turn', new Set(turns.jobs).size, 100);
            if (mode === 'default') {
                world.checkEqual('each call has its own turn', new Set(turns.calls).size, 1200);
            } else {
                world.checkBelow(
                    'the last calls share turns',
                    new Set(turns.calls.slice(-500)).size,
                    250,
                );
            }
        },
    };
}

/** The signal, the listener that's interrupted by it, and how many jobs each broker may lose. */
const DEATHS = [
    ['SIGKILL', 'finish(number)', 2],
    // A job takes two round trips, so those that are running are lost too.
    ['SIGTERM', 'setTimeout(finish, 10, number)', 4],
];

for (const [signal, work, allowed] of DEATHS) {
    exports[`pace: ${signal} during a backlog loses at most ${allowed} jobs per broker`] = {
        brokers: 0,
        inFlight: 3 * allowed,
        settleTimeout: 1000,
        async run(world) {
            await distantBacklog(world, 3, 400);
            const child = world.process(
                `const finish = number => require('node:fs').writeSync(1, number + '\\n');
                let started = 0;
                await queue.on('message', ({ number }) => {
                    ${work};
                    if (++started === 600) process.kill(process.pid, '${signal}');
                }).start();`,
                { kind: world.kind, name: 'Work' },
            );

            createInterface(child.stdout).on('line', line =>
                world.receive({ number: Number(line) }),
            );
            await once(child, 'close');
            await world.queue();
            await world.expectEqual('a successor takes the rest', () => backlog(world), 0);
        },
    };
}

exports['a query builder that a listener starts and returns only runs once'] = {
    brokers: 1,
    async run(world, broker) {
        const startQuery = message => {
            // oxlint-disable-next-line unicorn/no-thenable -- like Knex, it runs each time it's awaited
            const query = {
                then: resolve => {
                    world.receive(message);
                    resolve?.();
                },
            };

            query.then(() => {});
            return query;
        };
        const queue = createWorker(world, {}, startQuery);

        await queue.start();
        await world.connected([broker], 'Work:reader');
        await queue.subscribe('News', startQuery);
        await world.subscribed(broker);
        await world.push(broker, 150);
        await Promise.all(times(150, () => world.publish(queue)));
    },
};
