'use strict';

// Errors that go to a queue's logger instead of the manager's.

const { Console } = require('node:console');
const { Writable } = require('node:stream');
const pino = require('pino');
const winston = require('winston');

require('reflect-metadata');
const core = require('@imqueue/core');

const { RustUDPClusterManager } = require('../../index.js');
const { startFleet } = require('../../lib/testing/index.js');
const { createLogger } = require('../support/fake-package.js');
const { waitFor } = require('../../harness/wait.js');

const LOGGERS = {
    console: stream => new Console(stream),
    pino: stream => pino({ level: 'error' }, stream),
    winston: stream =>
        winston.createLogger({
            level: 'error',
            transports: [new winston.transports.Stream({ stream })],
        }),
};

/** Fails the way an HTTP client does, with the request attached to both errors. */
async function callApi() {
    const config = { headers: { Authorization: 'Bearer secret' } };
    const cause = Object.assign(new Error('socket hang up'), { code: 'ECONNRESET', config });

    throw Object.assign(new Error('100% of\nrequests fail', { cause }), { config });
}

const ERROR =
    'Error: 100% of requests fail at .*callApi.*; caused by Error: socket hang up \\(ECONNRESET\\) at .*';

let fleet;

beforeAll(async () => {
    fleet = await startFleet({ brokers: 1 });
});
afterAll(() => fleet.stop());

describe.each(Object.entries(LOGGERS))('a queue that logs to %s', (_, create) => {
    let manager;
    let output;
    let queue;

    async function start(options) {
        const brokers = fleet.brokers.map(({ host, port }) => `${host}:${port}`);
        const stream = new Writable({
            write(chunk, _encoding, done) {
                output += chunk;
                done();
            },
        });

        output = '';
        manager = new RustUDPClusterManager({ brokers, logger: createLogger() });
        queue = new core.ClusteredRedisQueue('Work', {
            clusterManagers: [manager],
            logger: Object.assign(create(stream), { info() {} }),
            ...options,
        });
        await queue.on('message', callApi).start();
    }

    afterEach(async () => {
        await queue.destroy();
        await manager.destroy();
    });

    /** Waits for `count` lines, and returns their messages. */
    async function logged(count) {
        const lines = () => output.split('\n').slice(0, -1);

        await waitFor(() => lines().length >= count);
        expect(output).not.toContain('secret');
        return lines().map(line =>
            line[0] === '{' ? (JSON.parse(line).msg ?? JSON.parse(line).message) : line,
        );
    }

    it("gets a line for each failed message, with the message's ID and the error", async () => {
        // Without a lease, each rejection would also be unhandled, which fails a Jest test.
        await start({ safeDelivery: true });
        const ids = await Promise.all([1, 2, 3].map(number => queue.send('Work', { number })));

        expect(await logged(3)).toEqual(
            ids.map(id =>
                expect.stringMatching(
                    `^Work: a message handler failed for ${id}: ${ERROR} \\[handlerFailed]$`,
                ),
            ),
        );
    });

    it('gets eventHandlerFailed when an event handler fails', async () => {
        await start();
        await queue.subscribe('Work', callApi);
        await queue.publish({});

        expect(await logged(1)).toEqual([
            expect.stringMatching(
                `^Work: failed to handle an event on "Work": ${ERROR} \\[eventHandlerFailed]$`,
            ),
        ]);
    });

    it("gets decodeFailed when a packet can't be decoded", async () => {
        await start();
        await fleet.brokers[0].call('LPUSH', 'imq:Work', 'no packet');

        expect(await logged(1)).toEqual([
            expect.stringMatching(
                /^Work: a packet from .* was dropped: SyntaxError.* \[decodeFailed]$/,
            ),
        ]);
    });
});
