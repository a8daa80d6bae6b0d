'use strict';

const { runScript } = require('../support/run-node.js');

/** The globals of Node.js that jest-environment-jsdom 29 and 30 don't provide. */
const MISSING_GLOBALS = [
    '(set|clear)Immediate|structuredClone|Text(En|De)coder|fetch|Request|Response|URLPattern',
    '.*Stream.*|.*QueuingStrategy|.*Channel|MessagePort|Performance.+|CryptoKey|SubtleCrypto',
].join('|');

it("the manager, a queue and an announcer work with only jsdom's globals", async () => {
    const result = await runScript(`
        Object.getOwnPropertyNames(globalThis)
            .filter(name => /^(${MISSING_GLOBALS})$/.test(name))
            .forEach(name => delete globalThis[name]);
        // Jest 29's jsdom also lacks this method.
        delete AbortSignal.prototype.throwIfAborted;

        const { once } = require('node:events');
        const { core } = require('./harness/imqueue.js');
        const { Announcer, RustUDPClusterManager } = require('./index.js');
        const { startFleet } = require('./lib/testing/index.js');

        startFleet({ brokers: 0 }).then(async fleet => {
            const { host, port } = await fleet.add({ announce: false });
            const { logger } = fleet.options;
            const destinations = ['127.0.0.1:' + fleet.port];
            const announcer = await new Announcer({ destinations, host, logger, port }).start();

            for (const source of [{ port: fleet.port }, { brokers: [{ host, port }] }]) {
                const manager = new RustUDPClusterManager({ ...source, atLeastOnce: true });
                const queue = new core.ClusteredRedisQueue('Work', { clusterManagers: [manager], logger });
                const received = once(queue, 'message');

                await queue.start();
                await manager.ready({ signal: AbortSignal.timeout(10_000) });
                await manager.sendAndConfirm(queue, 'Work', 'hello');
                await Promise.all([received, manager.flush()]);
                await queue.destroy();
                await manager.destroy();
                console.log(manager.stats().queues.Work.handled);
            }
            await announcer.stop();
            await fleet.stop();
            console.log('done');
        });
    `);

    expect(result).toEqual({ code: 0, signal: null, stderr: '', stdout: '1\n1\ndone\n' });
});
