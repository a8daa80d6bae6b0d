'use strict';

// Where a real process's log goes when its only broker is down.

const { freePort } = require('../support/ports.js');
const { runScript } = require('../support/run-node.js');

const LOST = /no broker accepted a message for imq:Other.*\[sendFailed\]/g;

/** Sends a message that can't be delivered, and then runs `ending`. The logger writes to stdout. */
async function run(ending, { manager = '', queue = '', sendTimeout = 30_000 } = {}) {
    return runScript(`
        require('reflect-metadata');
        const { ClusteredRedisQueue } = require('@imqueue/core');
        const { RustUDPClusterManager } = require('./index.js');

        const write = line => void setTimeout(console.log, 10, line);
        const logger = { log() {}, info() {}, warn: write, error: write };
        const manager = new RustUDPClusterManager({
            brokers: ['127.0.0.1:${await freePort()}'],
            routing: { sendTimeout: ${sendTimeout}, writeTimeout: 100 },
            ${manager}
        });
        const queue = new ClusteredRedisQueue('Work', { clusterManagers: [manager], logger, ${queue} });

        queue.start().then(async () => {
            const failed = new Promise(resolve => queue.send('Other', {}, 0, resolve));

            ${ending}
        });
    `);
}

describe("a manager that uses its queue's asynchronous logger", () => {
    it.concurrent('logs an outage there, and nothing on the console', async () => {
        const ending = "await failed; await queue.destroy(); console.log('destroyed');";
        const { code, stderr, stdout } = await run(ending, { sendTimeout: 100 });

        expect(stdout).toContain('[connectionFailed]');
        expect(stdout).toMatch(LOST);
        expect(stdout).toMatch(/^destroyed$/m);
        expect([code, stderr]).toEqual([0, '']);
    });

    it.concurrent.each(
        [
            ['process.exit()', 'process.exit();'],
            ['process.exit() right after destroy()', 'await queue.destroy(); process.exit();'],
            ['an uncaught exception', "throw new Error('crash');"],
            ['SIGTERM', 'process.kill(process.pid);'],
            [
                'a SIGTERM that other code handles and raises again',
                `process.once('SIGTERM', () => queue.destroy().then(() => process.kill(process.pid)));
            process.kill(process.pid);`,
            ],
            [
                'a SIGTERM that only other code listens for',
                `process.once('SIGTERM', () => queue.destroy().then(() => process.exit()));
            process.kill(process.pid);`,
                { queue: 'handleSignals: false' },
            ],
            [
                'a SIGTERM that only other code listens for, and raises again',
                `process.once('SIGTERM', () => queue.destroy().then(() => process.kill(process.pid)));
            process.kill(process.pid);`,
                { queue: 'handleSignals: false' },
            ],
        ].map(([title, ...rest]) => ({ rest, title })),
    )('shows a lost message on the console once, after $title', async ({ rest }) => {
        expect((await run(...rest)).stderr.match(LOST)).toHaveLength(1);
    });

    it.concurrent("doesn't repeat an error that the logger has had time to write", async () => {
        const { stderr, stdout } = await run('await failed; setTimeout(process.exit, 1500);', {
            sendTimeout: 100,
        });

        expect(stdout).toMatch(LOST);
        expect(stderr).not.toMatch(LOST);
    });
});

it('a manager with its own logger stays off the console, even during an exit', async () => {
    const manager = 'logger: { info() {}, warn() {}, error: console.log }';
    const { stderr, stdout } = await run('process.exit();', { manager });

    expect(stdout).toMatch(LOST);
    expect(stderr).toBe('');
});
