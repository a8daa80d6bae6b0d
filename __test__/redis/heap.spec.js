'use strict';

const { startFleet } = require('../../lib/testing/index.js');
const { runNode } = require('../support/run-node.js');

const PROGRAM = require.resolve('../support/fixtures/heap-process.js');

/** Less than one small object or closure. */
const MAX_BYTES_PER_CALL = 20;

const TIMEOUT_MS = 60_000;

jest.setTimeout(TIMEOUT_MS + 10_000);

let fleet;

beforeEach(async () => {
    fleet = await startFleet({ brokers: 1 });
});
afterEach(() => fleet?.stop());

test.each([
    ['by default', {}],
    ['with safeDelivery', { queue: { safeDelivery: true } }],
    [
        'with the production settings',
        { manager: { atLeastOnce: true, concurrency: 50, skipLateCalls: true } },
    ],
])("a long-lived queue doesn't leak memory %s", async (_, settings) => {
    const [{ host, port }] = fleet.brokers;
    const result = await runNode(
        [
            '--expose-gc',
            // Compiled code lives on the heap too. Keep V8 from adding or dropping any midway.
            '--no-opt',
            '--no-maglev',
            '--no-flush-bytecode',
            PROGRAM,
            `${host}:${port}`,
            JSON.stringify(settings),
        ],
        { timeout: TIMEOUT_MS },
    );

    // Comparing the whole result shows stderr on failure.
    expect(result).toEqual({ ...result, code: 0 });
    expect(JSON.parse(result.stdout)).toBeLessThan(MAX_BYTES_PER_CALL);
});

/** Runs `body` with a `manager` in scope, and returns the growth of `memoryUsage()` in MB. */
async function growthAfter(body) {
    const script = `
        const { RustUDPClusterManager } = require('./index.js');
        const manager = new RustUDPClusterManager({ brokers: ['${fleet.brokers[0].address}'] });
        const before = process.memoryUsage();

        ${body}
        console.log(JSON.stringify([before, process.memoryUsage()]));`;
    const result = await runNode(['--eval', script]);

    expect(result).toEqual({ ...result, code: 0 });
    const [before, after] = JSON.parse(result.stdout);

    return Object.fromEntries(
        Object.keys(after).map(key => [key, (after[key] - before[key]) / 1e6]),
    );
}

test('10,000 pending flushes take a few kB each', async () => {
    const body = 'for (let count = 0; count < 10_000; count += 1) manager.flush();';
    const { heapUsed } = await growthAfter(body);

    expect(heapUsed).toBeLessThan(40);
});

test("stats() doesn't hold native memory", async () => {
    const body = 'for (let count = 0; count < 40_000; count += 1) manager.stats();';
    const { heapTotal, rss } = await growthAfter(body);

    expect(rss - heapTotal).toBeLessThan(40);
});

test.each([
    ['jobs', "queue.send('Work', data, 0, () => {})"],
    ['events', "queue.publish(data, 'News')"],
    ['calls', "queue.send('Work', { ...data, from: 'Sender', method: 'run' }, 0, () => {})"],
])('%s that outgrow a small heap during an outage are refused', async (_, send) => {
    const [broker] = fleet.brokers;
    // Without a limit, or with a second copy of each on the heap, these would crash the process.
    const script = `
        const { RustUDPClusterManager } = require('./index.js');
        const { silentLogger: logger } = require('./harness/helpers.js');
        const { core } = require('./harness/imqueue.js');
        const manager = new RustUDPClusterManager({
            brokers: ['${broker.address}'],
            logger,
            routing: { sendTimeout: 1000 },
        });
        const queue = new core.ClusteredRedisQueue('Sender', { clusterManagers: [manager], logger });
        let sent = 0;

        queue.start().then(() => manager.ready()).then(() => {
            process.kill(${broker.pid}, 'SIGSTOP');
            setInterval(() => {
                const data = { text: Buffer.alloc(500_000, sent).toString('hex') };
                const { events, messages } = manager.stats().failures;

                if (events + messages > 0 || ++sent > 300) {
                    console.log(sent);
                    process.kill(process.pid, 'SIGKILL');
                }
                ${send}.catch(() => {});
            }, 20);
        });`;
    const flags = ['--max-old-space-size=150', '--max-semi-space-size=4'];
    const result = await runNode([...flags, '--eval', script], { timeout: TIMEOUT_MS });

    process.kill(broker.pid, 'SIGCONT');
    expect(result).toEqual({ ...result, signal: 'SIGKILL' });
    expect(Number(result.stdout)).toBeGreaterThan(80);
    expect(Number(result.stdout)).toBeLessThan(160);
});
