'use strict';

const { runScript } = require('../support/run-node.js');

it('a service works if a library has added enumerable methods to the built-in prototypes', async () => {
    const result = await runScript(`
        const { once } = require('node:events');
        const { Registry } = require('prom-client');
        require('reflect-metadata');
        const { ClusteredRedisQueue } = require('@imqueue/core');
        const { RustUDPClusterManager } = require('./index.js');
        const { registerMetrics } = require('./lib/probes/index.js');
        const { startFleet } = require('./lib/testing/index.js');

        Object.prototype.extra = Array.prototype.extra = () => {};
        startFleet({ brokers: 1 }).then(async fleet => {
            const manager = new RustUDPClusterManager({
                atLeastOnce: true,
                credentials: () => ({ username: 'default', password: 'any' }),
                port: fleet.port,
                routing: { slowAfter: 1000 },
            });
            const queue = new ClusteredRedisQueue('Work', { ...fleet.options, clusterManagers: [manager] });
            const received = once(queue, 'message');
            const registry = new Registry();

            await queue.start();
            await manager.ready();
            await queue.send('Work', 'hello');
            console.log((await received)[0]);
            registerMetrics(manager, registry);
            console.log((await registry.metrics()).match(/^imqueue_manager_ready .*/m)[0]);
            await queue.destroy();
            await fleet.stop();
            console.log('done');
        });
    `);

    expect(result).toEqual({
        code: 0,
        signal: null,
        stderr: '',
        stdout: 'hello\nimqueue_manager_ready 1\ndone\n',
    });
});
