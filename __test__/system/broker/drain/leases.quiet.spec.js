'use strict';

// A service with a high `concurrency` can lease an entire backlog, with one key per message.

const { BacklogProcess, QUEUE_KEY, waitForHandlers } = require('../../../../harness/backlog.js');
const { exit, testFleet } = require('./fleet.js');

const COUNT = 100_000;

testFleet(
    'moves 100,000 leases while their consumer runs, and requeues them once it dies',
    async fleet => {
        const [first, second] = await fleet.brokers(2);
        const start = (...brokers) =>
            new BacklogProcess({
                brokers: brokers.map(({ port }) => ({ host: '127.0.0.1', port })),
                manager: { concurrency: 1_000_000 },
                safeDelivery: true,
            });
        const sender = start(first);
        const worker = start(first, second);

        fleet.keep({ close: () => Promise.all([sender.kill(), worker.kill()]) });
        await sender.call('send', COUNT);
        await worker.call('work', { count: COUNT, handler: 'hanging' });
        await waitForHandlers([worker], COUNT);

        const plan = await fleet.drain(first, '--dry-run');

        expect(plan).toEqual(exit(0, /wait +imq:Backlog:worker:\*: \d+ running jobs/));
        expect(await fleet.drain(first)).toEqual(exit(0, `${COUNT} messages were moved`));
        expect(await second.call('LLEN', QUEUE_KEY)).toBe(0);
        expect(await worker.call('stats')).toMatchObject({ repeated: 0 });

        await worker.kill();
        const third = await fleet.broker();

        expect(await fleet.drain(second)).toEqual(exit(0, `${COUNT} messages were moved`));
        expect(await third.call('LLEN', QUEUE_KEY)).toBe(COUNT);
    },
);
