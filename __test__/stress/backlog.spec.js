'use strict';

// Backlogs at their real size, with the real limits of pages and rounds. The simulation reaches the
// same limits by making them small.

const { BacklogProcess, QUEUE_KEY, waitForHandlers } = require('../../scripts/workload/backlog.js');
const { monotonicNow, waitFor } = require('../../scripts/workload/wait.js');
const { withFleet } = require('../helpers/cli.js');

jest.setTimeout(300_000);

/** Runs a test with one broker, on which a living sender has left `count` messages. */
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
 * How often Redis has run a command, and its mean duration in ms. The longest duration would mostly
 * measure for how long other processes have kept Redis from a core.
 */
async function commandStats(broker, name) {
    const pattern = new RegExp(`cmdstat_${name}:calls=(\\d+),usec=(\\d+)`);
    const [, calls = 0, micros = 0] = pattern.exec(await broker.call('INFO', 'commandstats')) ?? [];

    return { calls: Number(calls), meanMs: micros / 1000 / Math.max(calls, 1) };
}

it('should run 100,000 leases of a killed service again, and name them meanwhile', () => {
    const count = 100_000;
    const settings = { manager: { atLeastOnce: true } };
    const orphaned = ({ code }) => code === 'orphanedLeases';

    return withBacklog(count, settings, async ({ broker, run, serve, startWorker }) => {
        const doctor = async () => JSON.parse((await run(['doctor', '--json'])).stdout).findings;
        const victim = await startWorker('hanging');

        await waitForHandlers([victim], count);
        const { get } = await serve();

        expect((await doctor()).filter(orphaned)).toEqual([]);
        expect((await victim.call('stats')).warnings).toEqual([]);
        // The renewals so far have shared their scripts.
        expect((await commandStats(broker, 'eval')).calls).toBeLessThan(count / 2);

        await victim.kill();
        expect((await doctor()).find(orphaned)).toMatchObject({
            level: 'error',
            message: expect.stringMatching(
                /^has 100000 leases .* from pid:\d+:host:orders-service-x/,
            ),
            subject: 'Backlog',
        });
        await waitFor(async () => (await get('/fleet.json')).problems.some(orphaned), 120_000);

        await broker.call('CONFIG', 'RESETSTAT');
        const startedAt = monotonicNow();
        const [stats] = await waitForHandlers([await startWorker('quick')], count);

        expect(monotonicNow() - startedAt).toBeLessThan(30_000);
        expect(stats.repeated).toBe(0);
        expect(stats.warnings.filter(line => !line.includes('leasesReturned'))).toEqual([]);
        expect((await commandStats(broker, 'eval')).meanMs).toBeLessThan(5);
        await waitFor(async () => !(await get('/fleet.json')).problems.some(orphaned));
    });
});

it('should work off a million messages without searching the whole queue', () => {
    const count = 1_000_000;

    return withBacklog(count, { manager: { atLeastOnce: true } }, async world => {
        const { broker, sender, startWorker } = world;
        const workers = await Promise.all(['uneven', 'uneven'].map(startWorker));
        const stats = await waitForHandlers(workers, count);
        const searches = await commandStats(broker, 'lpos');

        expect(stats.map(({ repeated }) => repeated)).toEqual([0, 0]);
        expect(stats[0].started + stats[1].started).toBe(count);
        expect(await broker.call('LLEN', QUEUE_KEY)).toBe(0);
        // The workers have requeued batches, and have looked for them. One whole search takes 45 ms.
        expect(searches.calls).toBeGreaterThan(20);
        expect(searches.meanMs).toBeLessThan(2);
        for (const child of [sender, ...workers]) {
            await waitFor(async () => (await child.call('stats')).outbox.bytes === 0);
        }
    });
});

it('should read in batches while 20,000 handlers wait', () => {
    const count = 20_000;

    return withBacklog(count, { manager: {} }, async ({ broker, startWorker }) => {
        await waitForHandlers([await startWorker('waiting')], count);
        expect((await commandStats(broker, 'brpop')).calls).toBeLessThan(count / 4);
    });
});
