'use strict';

// Full-scale backlogs with the real page and round limits. The simulation reaches the same limits
// by shrinking them.

const { ClusteredRedisQueue } = require('@imqueue/core');

const { BacklogProcess, QUEUE_KEY, waitForHandlers } = require('../../../harness/backlog.js');
const { commandStats } = require('../../../harness/info.js');
const { queueOptions } = require('../../../harness/queue-options.js');
const { monotonicNow, sleep, waitFor } = require('../../../harness/wait.js');
const { withFleet } = require('../../support/cli.js');

jest.setTimeout(300_000);

/**
 * Runs a test against one broker with a backlog of `count` messages. Their sender keeps running.
 */
function withBacklog(count, settings, test) {
    return withFleet({ brokers: 1 }, async world => {
        const start = () => {
            const child = new BacklogProcess({ ...settings, brokers: world.brokers });

            world.keep({ close: () => child.kill() });
            return child;
        };
        const startWorker = async handler => {
            const worker = start();

            await worker.call('work', { count, handler });
            return worker;
        };
        const sender = start();

        await sender.call('send', count);
        await test({ ...world, broker: world.brokers[0], sender, startWorker });
    });
}

/**
 * Returns a command's call count and mean duration. The maximum would mostly measure how long other
 * processes kept Redis off the CPU.
 */
async function statsOf(broker, name) {
    return (await commandStats(broker))[name] ?? { calls: 0, meanMs: 0 };
}

it('reports and recovers 100,000 leases left by a killed service', () => {
    const count = 100_000;
    const settings = { manager: { atLeastOnce: true, concurrency: 1_000_000 } };
    const orphaned = ({ code }) => code === 'orphanedLeases';

    return withBacklog(count, settings, async ({ broker, run, serve, startWorker }) => {
        const doctor = async () => JSON.parse((await run(['doctor', '--json'])).stdout).findings;
        const victim = await startWorker('hanging');

        await waitForHandlers([victim], count);
        const { get } = await serve();

        expect((await doctor()).filter(orphaned)).toEqual([]);
        expect((await victim.call('stats')).warnings).toEqual([]);
        // Renewals are batched, so there are far fewer script calls than leases.
        expect((await statsOf(broker, 'eval')).calls).toBeLessThan(count / 2);

        await victim.kill();
        expect((await doctor()).find(orphaned)).toMatchObject({
            level: 'error',
            message: expect.stringMatching(
                /^has 100000 leases .* left by pid:\d+:host:orders-service-x/,
            ),
            subject: 'Backlog',
        });
        await waitFor(async () => (await get('/fleet.json')).problems.some(orphaned), 120_000);

        await broker.call('CONFIG', 'RESETSTAT');
        const startedAt = monotonicNow();
        const [stats] = await waitForHandlers([await startWorker('quick')], count);

        expect(monotonicNow() - startedAt).toBeLessThan(30_000);
        expect(stats.repeated).toBe(0);
        expect(stats.warnings.filter(line => !line.includes('leasesRecovered'))).toEqual([]);
        expect((await statsOf(broker, 'eval')).meanMs).toBeLessThan(5);
        await waitFor(async () => !(await get('/fleet.json')).problems.some(orphaned));
    });
});

it('works through a million messages without searching the whole queue', () => {
    const count = 1_000_000;

    return withBacklog(count, { manager: { atLeastOnce: true } }, async world => {
        const { broker, sender, startWorker } = world;
        const workers = await Promise.all(['uneven', 'uneven'].map(startWorker));
        const stats = await waitForHandlers(workers, count);
        const searches = await statsOf(broker, 'lpos');

        expect(stats.map(({ repeated }) => repeated)).toEqual([0, 0]);
        expect(stats[0].started + stats[1].started).toBe(count);
        expect(await broker.call('LLEN', QUEUE_KEY)).toBe(0);
        // The workers requeued batches and then searched for them. A full search takes 45 ms.
        expect(searches.calls).toBeGreaterThan(20);
        expect(searches.meanMs).toBeLessThan(2);
        for (const child of [sender, ...workers]) {
            await waitFor(async () => (await child.call('stats')).outbox.bytes === 0);
        }
    });
});

it('sets aside 100,000 failing jobs without delaying other queues or using much memory', () => {
    const count = 100_000;

    return withBacklog(count, { manager: { atLeastOnce: true } }, async world => {
        const { broker } = world;
        const worker = await world.startWorker('failing');
        const delayed = `${QUEUE_KEY}:delayed`;
        const waits = [];

        while ((await worker.call('stats')).repeated < 2 * count) {
            waits.push(await worker.call('echo'));
            await sleep(20);
        }
        await waitFor(async () => {
            // Skip the last two backoffs by setting every due time to zero.
            await broker.call('ZUNIONSTORE', delayed, 1, delayed, 'WEIGHTS', 0);
            await sleep(2000);
            return (await broker.call('LLEN', `${QUEUE_KEY}:dead-letters`)) === count;
        }, 120_000);
        const { peakMb, repeated, started } = await worker.call('stats');

        expect([started, repeated]).toEqual([count, 4 * count]);
        expect(Math.max(...waits)).toBeLessThan(500);
        expect(peakMb).toBeLessThan(300);
        expect(await broker.call('KEYS', '*:failures:*')).toEqual([]);
    });
});

it('keeps reading in batches while 20,000 handlers are waiting, with a high concurrency', () => {
    const count = 20_000;

    return withBacklog(
        count,
        { manager: { concurrency: 1_000_000 } },
        async ({ broker, startWorker }) => {
            await waitForHandlers([await startWorker('waiting')], count);
            expect((await statsOf(broker, 'brpop')).calls).toBeLessThan(count / 4);
        },
    );
});

it('moves 100,000 messages from several senders off an unread broker without blocking it', () => {
    const [senders, count] = [4, 50_000];

    return withFleet({ brokers: 2 }, async world => {
        const [read, unread] = world.brokers;
        const start = brokers => {
            const child = new BacklogProcess({ brokers, manager: { atLeastOnce: true } });

            world.keep({ close: () => child.kill() });
            return child;
        };
        const worker = start([read]);
        const length = () => unread.call('LLEN', QUEUE_KEY);

        await unread.call('LPUSH', QUEUE_KEY, 'from another sender');
        await Promise.all(
            Array.from({ length: senders }, () => start(world.brokers).call('send', count)),
        );
        expect(await length()).toBeGreaterThan(90_000);
        await unread.call('CONFIG', 'RESETSTAT');
        await worker.call('work', { count, handler: 'quick' });
        await waitFor(async () => (await length()) === 1, 120_000);
        // Every sender uses the same message numbers, so all but one set count as repeats.
        await waitFor(
            async () => (await worker.call('stats')).repeated === (senders - 1) * count,
            60_000,
        );
        expect(await unread.call('LINDEX', QUEUE_KEY, 0)).toBe('from another sender');
        // Each script scans about 50,000 entries, which takes 5 ms on a slow machine.
        expect((await statsOf(unread, 'eval')).meanMs).toBeLessThan(15);
    });
});

it('uses under 2% of a Redis core while 100 senders wait for a service', () => {
    const periodMs = 20_000;

    return withFleet({ brokers: 2 }, async world => {
        const senders = Array.from({ length: 100 }, (_, number) => {
            const options = queueOptions({ manager: { atLeastOnce: true } }, world.brokers);

            return new ClusteredRedisQueue(`Sender${number}`, { ...options, handleSignals: false });
        });

        try {
            await Promise.all(senders.map(sender => sender.start()));
            await world.brokers[0].call('CONFIG', 'RESETSTAT');
            await Promise.all(senders.map(sender => sender.send('Down', {})));
            await sleep(periodMs);
            const commands = ['exists', 'eval', 'info', 'llen'];
            const stats = await Promise.all(commands.map(name => statsOf(world.brokers[0], name)));
            const busyMs = stats.reduce((sum, { calls, meanMs }) => sum + calls * meanMs, 0);

            expect(stats[0].calls).toBeGreaterThanOrEqual(1000);
            expect(busyMs / periodMs).toBeLessThan(0.02);
        } finally {
            await Promise.all(senders.map(sender => sender.destroy()));
        }
    });
});
