'use strict';

// What a listener returns: a rejection, a lazy query or a promise of its own kind.

const { backlog, createWorker } = require('./backlog-helpers.js');
const { SAFE, leases } = require('./helpers.js');
const { startProgram } = require('./program-helpers.js');

for (const [name, manager, maxFailed] of [
    ['by default', {}, 4],
    ['with concurrency', { concurrency: 10 }, 10],
]) {
    exports[`listener results: a rejection ends the process and spares the backlog, ${name}`] = {
        brokers: 1,
        // Core's manager has no such option.
        control: !manager.concurrency,
        async run(world, broker) {
            await world.push(broker, 3000);
            const worker = startProgram(
                world,
                `// Does what Node.js would, without printing the error.
                process.on('uncaughtException', (error, origin) => {
                    say(origin + ': ' + error.message);
                    process.exit(1);
                });
                await queue.on('message', async ({ number }) => {
                    say(number);
                    say('failed');
                    throw new Error('the database is down');
                }).start();`,
                { manager },
            );

            await world.expect(
                'the worker ends, or drains the backlog',
                async () => worker.end !== undefined || (await backlog(world)) === 0,
            );
            world.checkEqual(
                'the rejection is unhandled',
                [worker.end, worker.words.at(-1)],
                [1, 'unhandledRejection: the database is down'],
            );
            const failed = worker.words.filter(word => word === 'failed').length;
            const left = await broker.call('LRANGE', 'imq:Work', 0, -1);

            world.checkAtMost('few jobs fail', failed, maxFailed);
            left.forEach(packet => world.receive(JSON.parse(packet).message));
        },
    };
}

exports['listener results: a lazy query runs once, with safeDelivery'] = {
    brokers: 1,
    async run(world, broker) {
        // oxlint-disable-next-line unicorn/no-thenable -- like Knex, it only runs when it's awaited
        const query = job => ({ then: resolve => resolve(world.receive(job)) });

        await world.push(broker, 300);
        await createWorker(world, SAFE, query).start();
        await world.expectEqual('every query runs', () => world.lost, 0);
        await world.expectEqual('no lease is left', () => leases(world), []);
    },
};

exports["listener results: a Promise subclass that's already started doesn't run again"] = {
    brokers: 1,
    async run(world, broker) {
        class Query extends Promise {
            static get [Symbol.species]() {
                return Promise;
            }

            // oxlint-disable-next-line unicorn/no-thenable -- it runs each time it's awaited
            then(...callbacks) {
                world.receive(this.job);
                return super.then(...callbacks);
            }
        }

        function startQuery(job) {
            const query = Object.assign(new Query(resolve => resolve()), { job });

            query.then(() => {});
            return query;
        }

        await world.push(broker, 300);
        await createWorker(world, {}, startQuery).start();
    },
};
