'use strict';

const fc = require('fast-check');

const { runNode, runScript } = require('../helpers/run-node.js');
const { freePort } = require('../helpers/udp.js');
const { flood } = require('./flood.js');

/** Runs a program that has a manager and a flood of announcements to it. */
async function runFlooded(source, options) {
    const port = await freePort();
    return runScript(
        `
        const { RustUDPClusterManager, Announcer } = require('./index.js');
        const { flood } = require('./__test__/addon/flood.js');
        const silent = { log() {}, info() {}, warn() {}, error() {} };
        const port = ${port};
        const options = { port, logger: silent, maxBrokers: 100000 };
        const manager = new RustUDPClusterManager(options);
        flood(port);
        ${source}
    `,
        options,
    );
}

/** Runs a program that has a manager and an announcer, without traffic from outside. */
async function runQuiet(source, options) {
    const port = await freePort();
    return runScript(
        `
        const { RustUDPClusterManager, Announcer } = require('./index.js');
        const logger = { log() {}, info() {}, warn() {}, error() {} };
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

/** Prints how long the process still runs after this line. */
const TIME_TO_EXIT = `
    const done = performance.now();
    process.on('exit', () => console.log(performance.now() - done));
`;

describe('the end of a process', () => {
    it('should come by itself within a second after the last destroy', async () => {
        const { code, stdout } = await runQuiet(`
            manager.once('listening', async () => {
                await announcer.start();
                await announcer.stop();
                await manager.destroy();
                ${TIME_TO_EXIT}
            });
        `);

        expect(code).toBe(0);
        expect(Number(stdout)).toBeLessThan(1000);
    });

    it('should come if destroy is called before the manager listens', async () => {
        const { code, stdout } = await runQuiet(`manager.destroy(); ${TIME_TO_EXIT}`);

        expect(code).toBe(0);
        expect(Number(stdout)).toBeLessThan(1000);
    });

    it('should come after several calls of destroy, also at the same time', async () => {
        const { code, stdout } = await runQuiet(`
            manager.once('listening', async () => {
                await Promise.all([manager.destroy(), manager.destroy(), manager.destroy()]);
                await manager.destroy();
                await manager.remove('never seen');
                ${TIME_TO_EXIT}
            });
        `);

        expect(code).toBe(0);
        expect(Number(stdout)).toBeLessThan(1000);
    });

    it.each([
        ['a manager listens', ''],
        ['an announcer announces', 'announcer.start(); manager.unref();'],
        ['a manager listens again', 'manager.destroy(); manager.init({ add() {}, remove() {} });'],
    ])('should not come while %s', async (_, source) => {
        const { signal } = await runQuiet(source, { timeout: 1500 });
        expect(signal).toBe('SIGKILL');
    });

    it.each([
        ['a manager', 'manager.unref();'],
        ['an announcer', 'manager.unref(); announcer.unref().start();'],
        ['a manager that was ref()ed before', 'manager.ref().unref();'],
    ])('should not wait for %s that is unref()ed', async (_, source) => {
        const { code } = await runQuiet(source);
        expect(code).toBe(0);
    });
});

describe('the end of a process under a flood of announcements', () => {
    // Each run ends at another moment. For rare faults: EXIT_RUNS=300 npx jest addon/lifecycle
    const numRuns = Number(process.env.EXIT_RUNS ?? 4);
    const endings = fc.record({
        moment: fc.record({
            count: fc.integer({ min: 1, max: 150 }),
            unit: fc.constantFrom('adds', 'turns', 'ms'),
        }),
        variant: fc.nat(1),
    });

    // If only a worker ends, the main thread goes on, and exits with 4.
    it.each([
        ['process.exit', { code: 7 }],
        ['process.exit beside workers', { code: 7 }],
        [
            'uncaught exception',
            { code: 1, stderr: expect.stringMatching(/^Error: on purpose\n +at /m) },
        ],
        ['SIGTERM', { signal: 'SIGTERM' }],
        ['SIGTERM with a handler', { code: 3 }],
        ['worker.terminate()', { code: 4 }],
        ['process.exit of a worker', { code: 4 }],
        ['natural end of a worker', { code: 4 }],
        ['exception of a worker', { code: 4 }],
    ])(
        'should have the right status after %s',
        async (scenario, status) => {
            const program = require.resolve('../fixtures/exit-process.js');
            // With this, glibc overwrites freed memory. So a use after free causes a fault.
            const env = { MALLOC_PERTURB_: '90' };

            for (const ending of fc.sample(endings, { numRuns, seed: 2026, unbiased: true })) {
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

    it('should leave a signal to the handler of the application, once', async () => {
        const { code, stdout } = await runFlooded(`
            process.on('SIGTERM', () => {
                console.log('handled');
                setTimeout(() => process.exit(3), 50);
            });
            manager.once('add', () => process.kill(process.pid, 'SIGTERM'));
        `);
        expect([code, stdout]).toEqual([3, 'handled\n']);
    });

    it('should not come if the application handles uncaught exceptions', async () => {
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

describe('destroy in a callback under a flood of announcements', () => {
    const callbacks = ['add of a cluster', 'an event'];

    it.each(callbacks)('should stop all callbacks: %s', async callback => {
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
    it('should load the addon one after the other', async () => {
        const port = await freePort();
        const { code, stdout } = await runScript(`
            const { Worker } = require('node:worker_threads');
            const { once } = require('node:events');
            const source = \`
                const { RustUDPClusterManager } = require('./index.js');
                const { Sender } = require('./__test__/helpers/udp.js');
                const logger = { log() {}, info() {}, warn() {}, error() {} };
                const manager = new RustUDPClusterManager({ port: ${port}, logger });
                const sender = new Sender(${port});
                manager.once('listening', () => sender.up());
                manager.once('add', async ({ id }) => {
                    console.log(id);
                    sender.close();
                    await manager.destroy();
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
