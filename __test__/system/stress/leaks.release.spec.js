'use strict';

const { runNode } = require('../../support/run-node.js');
const { freePort } = require('../../support/udp.js');
const { onLinux } = require('../../support/skip-if.js');

const MEGABYTE = 2 ** 20;

const itOnLinux = onLinux('needs /proc', it);

/** Runs a program that prints its resource usage twice, and asserts that it didn't grow. */
async function expectNoLeak(source) {
    // Cap V8's young generation, or its growth would look like a leak.
    const flags = ['--expose-gc', '--max-semi-space-size=1'];
    const { stdout, code } = await runNode([...flags, '--eval', source], { timeout: 110_000 });

    expect(code).toBe(0);
    const [before, after] = JSON.parse(stdout);
    expect(after.descriptors).toBe(before.descriptors);
    expect(after.threads).toBe(before.threads);
    expect(after.rss - before.rss).toBeLessThan(8 * MEGABYTE);
}

describe('creating and destroying 10,000 managers', () => {
    itOnLinux(
        'leaks no memory, threads or file descriptors',
        async () => {
            const port = await freePort();
            const source = `
            const { readdirSync } = require('node:fs');
            const { once } = require('node:events');
            const { RustUDPClusterManager } = require('./index.js');
            const logger = require('./harness/helpers.js').silentLogger;

            async function cycle(count) {
                for (let number = 0; number < count; number += 1) {
                    const manager = new RustUDPClusterManager({ port: ${port}, logger });
                    if (number % 4 === 0) {
                        await once(manager, 'listening');
                    }
                    manager.init({ add() {}, remove() {} });
                    await manager.destroy();
                }
            }
            function measure() {
                gc();
                return {
                    descriptors: readdirSync('/proc/self/fd').length,
                    threads: readdirSync('/proc/self/task').length,
                    rss: process.memoryUsage().rss,
                };
            }
            (async () => {
                // The JIT and the heap grow by about 10 MB before they level off.
                await cycle(10_000);
                const before = measure();
                await cycle(10_000);
                console.log(JSON.stringify([before, measure()]));
            })();
        `;

            await expectNoLeak(source);
        },
        120_000,
    );
});

describe('creating and destroying 1,000 transports', () => {
    itOnLinux(
        'leaks no memory, threads or file descriptors',
        async () => {
            const source = `
            const { readdirSync } = require('node:fs');
            const { RustUDPClusterManager } = require('./index.js');
            const { startFleet } = require('./lib/testing/index.js');
            const { core } = require('./harness/imqueue.js');
            const { sleep } = require('./harness/wait.js');
            const logger = require('./harness/helpers.js').silentLogger;
            const text = 'x'.repeat(20_000);

            async function use(manager, number) {
                const options = { clusterManagers: [manager], logger, safeDelivery: number % 2 };
                const queue = new core.ClusteredRedisQueue('Work', options);
                let count = 0;
                const received = new Promise(resolve => queue.on('message', async () => ++count === 10 && resolve()));

                await Promise.all([queue.start(), queue.subscribe('News', () => {})]);
                for (let index = 0; index < 10; index += 1) {
                    await queue.send('Work', { text }, index === 0 ? 1 : 0);
                }
                await received;
                // The last lease is released on the next event loop turn.
                await sleep(1);
                await queue.destroy();
            }
            async function cycle(manager) {
                for (let number = 0; number < 1000; number += 1) {
                    await use(manager, number);
                }
                gc();
                await sleep(100);
                return {
                    descriptors: readdirSync('/proc/self/fd').length,
                    threads: readdirSync('/proc/self/task').length,
                    rss: process.memoryUsage().rss,
                };
            }
            (async () => {
                const fleet = await startFleet({ brokers: 2 });
                const manager = new RustUDPClusterManager({ concurrency: 4, logger, port: fleet.port, atLeastOnce: true });

                // Keep the manager listening while no queue exists.
                manager.init({ add() {}, remove() {} });
                const usage = [await cycle(manager), await cycle(manager)];
                await manager.destroy();
                await fleet.stop();
                console.log(JSON.stringify(usage));
            })();
        `;

            await expectNoLeak(source);
        },
        120_000,
    );
});
