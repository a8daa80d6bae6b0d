'use strict';

// When a delayed message that has come due counts as backlog, and when it's overdue.

const { times } = require('../../../harness/helpers.js');
const { START } = require('../../support/simulated-fleet/cli.js');
const { client, push, simulate } = require('../../support/simulated-fleet/index.js');

const due = ms => `ZADD imq:Q:delayed ${START + ms} ${ms}`;
const codes = ({ problems }) => problems.map(({ code, level }) => `${level} ${code}`).join();

describe('a message that is 9 seconds past due', () => {
    const busy = client({ cmd: 'llen', idle: 0 });
    const frozen = client({ cmd: 'llen', host: 'frozen', idle: 5 });
    const free = client({ host: 'free' });
    /** Looks the same whether it has free slots or has just filled its last one. */
    const reading = host => client({ cmd: 'eval', host, idle: 0 });
    const withConsumers = (...clients) => ({ clients, data: [due(-9000), due(60_000)] });
    /** A broker whose consumers depend on how many times they've been listed. */
    const withChanging = list => {
        let count = 0;

        return { ...withConsumers(), replies: { 'CLIENT LIST': () => list(count++).join('\n') } };
    };
    const BACKLOG = { delayed: 1, due: 0, overdue: 0, waiting: 1 };
    const OVERDUE = { delayed: 2, due: 1, overdue: 1, waiting: 0 };

    it.concurrent.each([
        ['the only consumer is busy', withConsumers(busy), 'warning concurrencyLimit'],
        [
            'the only live consumer is busy',
            withConsumers(busy, frozen),
            'error stalledConsumer,warning concurrencyLimit',
        ],
        [
            'the only consumer has just filled its last slot with a job that blocks for 3 seconds',
            withChanging(count => [count < 4 ? reading('x') : busy]),
            'warning concurrencyLimit',
        ],
        [
            'some consumer in a busy pool has always just filled its last slot',
            withChanging(count =>
                times(20, host =>
                    host === count % 20 ? reading(host) : client({ cmd: 'llen', host, idle: 0 }),
                ),
            ),
            'warning concurrencyLimit',
        ],
    ])('is backlog if %s', async (_, broker, problems) => {
        const snapshot = await (await simulate(broker)).json('queues');

        expect(snapshot.queues).toMatchObject([BACKLOG]);
        expect(codes(snapshot)).toBe(problems);
    });

    it.concurrent.each([
        ['there is no consumer', withConsumers()],
        ['the only consumer froze at its limit', withConsumers(frozen)],
        ['another consumer is waiting for messages', withConsumers(busy, free)],
        ['another consumer keeps reading', withConsumers(busy, reading('y'))],
        [
            "the consumers can't be listed",
            { ...withConsumers(), replies: { 'CLIENT LIST': 'NOPERM' } },
        ],
    ])('is overdue if %s', async (_, broker) => {
        const snapshot = await (await simulate(broker)).json('queues');

        expect(snapshot.queues).toMatchObject([OVERDUE]);
        expect(codes(snapshot)).toContain('error overdue');
    });

    it.concurrent('is backlog while a consumer works through a large batch, until it stops moving it', async () => {
        const batch = times(20, index => due(-9000 - index));
        const fleet = await simulate({ clients: [reading('x')], data: batch });
        const [a] = fleet.brokers;

        await fleet.serve();
        const overdue = [];

        for (let second = 0; second < 10; second += 1) {
            await a.call('ZPOPMIN', 'imq:Q:delayed');
            overdue.push((await fleet.after(1)).queues[0].overdue);
        }
        expect(overdue).toEqual(times(10, () => 0));
        expect((await fleet.after(1)).queues).toMatchObject([{ overdue: 0, waiting: 10 }]);
        expect((await fleet.after(8)).queues).toMatchObject([{ overdue: 10, waiting: 0 }]);
    });

    it.concurrent("adds to the waiting messages, even if the queue's name isn't ASCII", async () => {
        const fleet = await simulate({
            clients: [client({ cmd: 'llen', idle: 0, queue: 'é' })],
            data: [push(3, 'imq:é'), `ZADD imq:é:delayed ${START - 9000} x`],
        });

        expect((await fleet.json('queues')).queues).toContainEqual(
            expect.objectContaining({ name: 'é', delayed: 0, overdue: 0, waiting: 4 }),
        );
    });

    it.concurrent('leaves no negative count if it was added while the queue was being counted', async () => {
        const fleet = await simulate({
            clients: [busy],
            data: [due(-9000), due(-9001)],
            replies: { ZCARD: () => 1 },
        });

        expect((await fleet.json('queues')).queues).toMatchObject([{ delayed: 0, waiting: 2 }]);
    });

    it.concurrent('is judged separately on each broker', async () => {
        const fleet = await simulate(withConsumers(busy), withConsumers(client()));

        expect((await fleet.json('queues')).queues[0].brokers).toMatchObject([BACKLOG, OVERDUE]);
    });

    it.concurrent("stays in the backlog between a busy consumer's jobs, until it freezes", async () => {
        const fleet = await simulate(withConsumers(busy));
        const [a] = fleet.brokers;

        await fleet.serve();
        for (const consumer of [busy, reading('x'), busy, reading('x'), busy]) {
            a.clients = [consumer];
            expect((await fleet.after(2)).queues).toMatchObject([BACKLOG]);
        }
        a.clients = [frozen];
        expect((await fleet.after(3)).queues).toMatchObject([OVERDUE]);
    });
});
