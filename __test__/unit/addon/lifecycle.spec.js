'use strict';

const fc = require('fast-check');

const { runNode, runScript } = require('../../support/run-node.js');
const { freePort } = require('../../support/udp.js');
const { flood } = require('./flood.js');

/** Runs a script with a manager that is being flooded with announcements. */
async function runFlooded(source, options) {
    const port = await freePort();
    return runScript(
        `
        const { RustUDPClusterManager, Announcer } = require('./index.js');
        const { flood } = require('./__test__/unit/addon/flood.js');
        const silent = require('./harness/helpers.js').silentLogger;
        const port = ${port};
        const options = { port, logger: silent, maxBrokers: 100000 };
        const manager = new RustUDPClusterManager(options);
        flood(port);
        ${source}
    `,
        options,
    );
}

/** Runs a script with a manager and an announcer, and no other traffic. */
async function runQuiet(source, options) {
    const port = await freePort();
    return runScript(
        `
        const { RustUDPClusterManager, Announcer } = require('./index.js');
        const logger = require('./harness/helpers.js').silentLogger;
        const manager = new RustUDPClusterManager({ port: ${port}, logger });
        const announcer = new Announcer({
            host: '10.0.0.1',
            port: 6379,
            destinations: ['127.0.0.1:${port}'],
            logger,
        });
        ${source}
    `,
        options,
    );
}

/**
 * Prints how long the process takes to exit from this point. Read it with `parseFloat`, because
 * `Number` turns the empty output of a process that never got here into 0.
 */
const TIME_TO_EXIT = `
    const done = performance.now();
    process.on('exit', () => console.log(performance.now() - done));
`;

describe('a process', () => {
    it('exits on its own within a second of the last destroy()', async () => {
        const { code, stdout } = await runQuiet(`
            manager.once('listening', async () => {
                await announcer.start();
                await announcer.stop();
                await manager.destroy();
                ${TIME_TO_EXIT}
            });
        `);

        expect(code).toBe(0);
        expect(parseFloat(stdout)).toBeLessThan(1000);
    });

    it('exits if destroy() is called before the manager is listening', async () => {
        const { code, stdout } = await runQuiet(`
            require('./harness/must-finish.js').mustFinish(manager.destroy());
            ${TIME_TO_EXIT}
        `);

        expect(code).toBe(0);
        expect(parseFloat(stdout)).toBeLessThan(1000);
    });

    it('exits after repeated and concurrent destroy() calls', async () => {
        const { code, stdout } = await runQuiet(`
            manager.once('listening', async () => {
                await Promise.all([manager.destroy(), manager.destroy(), manager.destroy()]);
                await manager.destroy();
                await manager.remove('never seen');
                ${TIME_TO_EXIT}
            });
        `);

        expect(code).toBe(0);
        expect(parseFloat(stdout)).toBeLessThan(1000);
    });

    it.each([
        ['a manager is listening', ''],
        ['an announcer is running', 'announcer.start(); manager.unref();'],
        [
            'a restarted manager is listening',
            'manager.destroy(); manager.init({ add() {}, remove() {} });',
        ],
    ])('stays alive while %s', async (_, source) => {
        const { signal } = await runQuiet(source, { timeout: 1500 });
        expect(signal).toBe('SIGKILL');
    });

    it.each([
        ['a manager', 'manager.unref();'],
        ['an announcer', 'manager.unref(); announcer.unref().start();'],
        ['a manager that had called ref()', 'manager.ref().unref();'],
    ])('exits after unref() on %s', async (_, source) => {
        const { code } = await runQuiet(source);
        expect(code).toBe(0);
    });
});

describe('a process flooded with announcements', () => {
    // Each run exits at a different point. For rare crashes: EXIT_RUNS=300 npx jest addon/lifecycle
    const numRuns = Number(process.env.EXIT_RUNS ?? 4);
    const exitPoints = fc.record({
        moment: fc.record({
            count: fc.integer({ min: 1, max: 150 }),
            unit: fc.constantFrom('adds', 'turns', 'ms'),
        }),
        variant: fc.nat(1),
    });

    // When only a worker exits, the main thread carries on and exits with code 4.
    it.each([
        ['process.exit', { code: 7 }],
        ['process.exit with workers running', { code: 7 }],
        [
            'uncaught exception',
            { code: 1, stderr: expect.stringMatching(/^Error: on purpose\n +at /m) },
        ],
        ['SIGTERM', { signal: 'SIGTERM' }],
        ['SIGTERM with a handler', { code: 3 }],
        ['worker.terminate()', { code: 4 }],
        ['process.exit in a worker', { code: 4 }],
        ['natural exit in a worker', { code: 4 }],
        ['uncaught exception in a worker', { code: 4 }],
    ])(
        'exits with the expected status: %s',
        async (scenario, status) => {
            const program = require.resolve('../../support/fixtures/exit-process.js');
            // Make glibc overwrite freed memory, so that a use-after-free crashes.
            const env = { MALLOC_PERTURB_: '90' };

            for (const ending of await fc.sample(exitPoints, {
                numRuns,
                seed: 2026,
                unbiased: true,
            })) {
                const port = await freePort();
                const stopFlood = flood(port);
                const result = await runNode(
                    [program, JSON.stringify({ ...ending, port, scenario })],
                    { env },
                );

                stopFlood();
                expect({ ending, ...result }).toMatchObject({
                    ending,
                    signal: null,
                    stderr: '',
                    ...status,
                });
            }
        },
        numRuns * 20_000,
    );

    it("calls the application's signal handler exactly once", async () => {
        const { code, stdout } = await runFlooded(`
            process.on('SIGTERM', () => {
                console.log('handled');
                setTimeout(() => process.exit(3), 50);
            });
            manager.once('add', () => process.kill(process.pid, 'SIGTERM'));
        `);
        expect([code, stdout]).toEqual([3, 'handled\n']);
    });

    it('survives a throwing listener if it handles uncaught exceptions', async () => {
        const { code, stdout } = await runFlooded(`
            const caught = [];
            process.on('uncaughtException', error => caught.push(error.message));
            let adds = 0;
            manager.on('add', () => {
                adds += 1;
                if (adds % 10 === 0) {
                    throw new Error('tenth');
                }
                if (adds > 1000) {
                    manager.destroy();
                }
            });
            // Each exception interrupts the tick queue, so a batch of them can outlast a setImmediate.
            process.on('exit', () => console.log(caught.length, new Set(caught).size));
        `);
        expect([code, stdout]).toEqual([0, '100 1\n']);
    });
});

describe('destroy() during a flood of announcements', () => {
    const callbacks = ["a cluster's add()", 'an event listener'];

    it.each(callbacks)('stops all further callbacks when called from %s', async callback => {
        const { code, stdout } = await runFlooded(`
            const calls = { before: 0, after: 0 };
            let destroyed = false;
            function called() {
                calls[destroyed ? 'after' : 'before'] += 1;
                if (calls.before === 100) {
                    manager.destroy().then(() => setTimeout(() => {
                        console.log(JSON.stringify(calls));
                    }, 200));
                    destroyed = true;
                }
            }
            const isCluster = ${callback === callbacks[0]};
            manager.init({ add() { isCluster && called(); }, remove() { called(); } });
            isCluster || manager.on('add', called);
        `);

        expect(code).toBe(0);
        expect(JSON.parse(stdout)).toEqual({ before: 100, after: 0 });
    });
});

describe('worker threads', () => {
    it('can load the addon one after another', async () => {
        const port = await freePort();
        const { code, stdout } = await runScript(`
            const { Worker } = require('node:worker_threads');
            const { once } = require('node:events');
            const source = \`
                const { RustUDPClusterManager } = require('./index.js');
                const { Sender } = require('./__test__/support/udp.js');
                const logger = require('./harness/helpers.js').silentLogger;
                const manager = new RustUDPClusterManager({ port: ${port}, logger });
                const sender = new Sender(${port});
                manager.once('listening', () => sender.up());
                manager.once('add', async ({ id }) => {
                    sender.close();
                    await manager.destroy();
                    console.log(id);
                });
            \`;
            (async () => {
                for (let count = 0; count < 3; count += 1) {
                    await once(new Worker(source, { eval: true }), 'exit');
                }
            })();
        `);
        expect([code, stdout]).toEqual([0, 'id-1\n'.repeat(3)]);
    });
});
