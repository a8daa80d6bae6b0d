'use strict';

// `safeDelivery` with real processes and Redis. The simulation in crates/transport covers fault
// timing.

const { once } = require('node:events');
const { Redis } = require('ioredis');

const {
    CORE_ACL,
    SAFE,
    crashCounts,
    lastingKeys,
    leases,
    scenario,
    times,
} = require('./lease-helpers.js');

/** A worker that takes these messages, and never ends one. */
async function stuckWorker(
    world,
    { count = 20, name = 'Work', options = SAFE, send, sends = true } = {},
) {
    const child = world.process(
        `let count = 0;
        queue.on('message', () => new Promise(() => ++count === ${count} && process.send('has all')));
        await queue.start();`,
        { name, options },
    );
    const hasAll = once(child, 'message');

    if (sends) {
        const sender = await world.queue({ name: 'Sender', ...send });

        times(count, () => sender.send(name, world.message()));
    }
    await hasAll;
    return child;
}

for (const [how, { name, send, prepare }] of Object.entries({
    'with a colon in its name is killed': { name: 'mail:worker:high', send: { useGzip: true } },
    'is killed while all brokers are full': { prepare: ['CONFIG', 'SET', 'maxmemory', 1] },
    'is killed, and an ACL forbids scripts, CONFIG and CLIENT LIST': {
        prepare: ['ACL', 'SETUSER', 'default', '-eval', '-config', '-client'],
    },
})) {
    exports[`leases: a worker ${how}`] = scenario(async (world, ...brokers) => {
        const child = await stuckWorker(world, { name, send });
        const queue = await world.queue({ name, ...SAFE });

        await Promise.all(brokers.map(broker => prepare && broker.call(...prepare)));
        child.kill('SIGKILL');
        await world.expect('all are handled within 10 s', () => world.lost === 0);
        for (const broker of brokers) {
            await world.expect(
                'it is unlisted',
                async () =>
                    (await broker.call('ZCARD', `imq:${queue.name}:lease-heartbeats`)) === 1,
            );
        }
        await world.destroy(queue);
        await world.expect('only the counts of crashes are left, which expire', async () =>
            (await lastingKeys(world)).every(key => key.includes(':crashes:')),
        );
    });
}

exports['leases: under the ACL of core, two workers are killed in turn'] = scenario(
    async world => {
        const options = { ...SAFE, password: 'secret', username: 'app' };
        const first = await stuckWorker(world, { options });

        first.kill('SIGKILL');
        const second = await stuckWorker(world, { options, sends: false });

        second.kill('SIGKILL');
        await world.queue(options);
        await world.expect('all are handled, after a backoff', () => world.lost === 0, 15_000);
        world.check(
            `nothing is refused: ${world.warnings}`,
            !/NOPERM|Redis rejected/.test(world.warnings),
        );
    },
    { args: ['--user', 'app', 'on', '>secret', '~imq:*', '&*', ...CORE_ACL] },
);

exports['leases: a worker is killed among a million keys'] = scenario(
    async (world, broker) => {
        for (let part = 0; part < 10; part += 1) {
            await broker.call(
                'EVAL',
                `for n = 1, 1e5 do redis.call('SET', 'imq:Other:${part}:' .. n, '') end`,
                0,
            );
        }
        const child = await stuckWorker(world);

        await world.queue({ ...SAFE, cleanup: true, cleanupFilter: '*:client' });
        child.kill('SIGKILL');
        await world.expect('all are handled within 10 s', () => world.lost === 0);
        world.check('no full scan', (await world.count(broker, 'scan')) < 200);
    },
    { brokers: 1 },
);

exports['leases: a worker is killed before its reply is confirmed'] = scenario(
    async world => {
        const { broker, proxy } = await world.remoteBroker();
        const child = world.process(
            `queue.on('message', async (_, to) => {
                await queue.send('Caller-0:client', { to });
                setTimeout(() => process.send('has replied'), 300);
            });
            await queue.start();`,
            { name: 'Work', options: SAFE },
        );

        await world.connected([broker], 'Work:reader');
        proxy.blackhole(':writer:');
        await world.push(broker, 1);
        await once(child, 'message');
        child.kill('SIGKILL');
        await world.queue({ brokers: [broker], ...SAFE });
    },
    { brokers: 0, settleTimeout: 10_000 },
);

exports['leases: a large reply on a slow link holds back no heartbeat'] = scenario(
    async world => {
        const { broker, proxy } = await world.remoteBroker();
        const options = { brokers: [broker], safeDelivery: true, safeDeliveryTtl: 5000 };
        const worker = await world.queue(options);

        proxy.uplink = 1_000_000;
        worker.on('message', (_, to) =>
            worker.send('Caller-0:client', { text: 'x'.repeat(10_000_000), to }),
        );
        await world.push(broker, 1);
        await world.expect('it is handled', () => world.lost === 0);
        await world.queue({ ...options, clusterManagers: [world.createManager()] });
        await world.expect(
            'the reply arrives',
            () => broker.call('LLEN', 'imq:Caller-0:client'),
            20_000,
        );
        await world.expect('its lease ends', async () => (await leases(world)).length === 0);
    },
    { brokers: 0 },
);

exports['leases: a backlog of calls has filled all brokers'] = scenario(
    async (world, ...brokers) => {
        const client = await world.client(SAFE);

        times(500, () => world.call(client));
        await world.manager.flush();
        await Promise.all(brokers.map(broker => broker.call('CONFIG', 'SET', 'maxmemory', 1)));
        await world.service(SAFE);
    },
    { manager: { atLeastOnce: true } },
);

exports['leases: a full broker gets room although a client is dead'] = scenario(
    async (world, broker) => {
        const worker = world.createQueue('Work', SAFE);

        await world.push(broker, 300);
        await broker.call('CONFIG', 'SET', 'maxmemory', 1);
        await worker.on('message', (_, to) => worker.send('Dead-0:client', { to })).start();
        await world.expect('all end', async () => !world.lost && !(await leases(world)).length);
        world.check(
            'few replies are forced in',
            (await broker.call('LLEN', 'imq:Dead-0:client')) < 100,
        );
        await broker.call('CONFIG', 'SET', 'maxmemory', 0);
        await world.expect(
            'the rest follows',
            async () => (await broker.call('LLEN', 'imq:Dead-0:client')) === 300,
        );
    },
    { brokers: 1 },
);

exports['leases: stock queues read what a dead worker has left'] = scenario(async world => {
    const child = await stuckWorker(world, { send: { useGzip: true } });
    const survivor = await world.queue({
        ...SAFE,
        clusterManagers: [world.createManager({ concurrency: 1 })],
    });
    let end;

    // Its only slot is taken, so it returns the leases, and reads none of them.
    survivor.on('message', () => new Promise(resolve => (end = resolve)));
    child.kill('SIGKILL');
    await world.expect('they return', () => world.lost === 19);
    await world.stockQueue('Work', { useGzip: true });
    await world.expect('all are handled', () => world.lost === 0);
    end();
});

const ORDERLY_ENDS = {
    SIGTERM: `process.kill(process.pid, 'SIGTERM');`,
    'process.exit(0)': 'process.exit(0);',
    'process.exit(143), as exit-hook does': 'process.exit(143);',
    'an error after stop()': 'await queue.stop(); process.exit(1);',
    'the end of its event loop, after destroy()': 'await queue.destroy(); process.disconnect();',
};

for (const [end, source] of Object.entries(ORDERLY_ENDS)) {
    exports[`leases: running messages return in their order when a worker ends by ${end}`] =
        scenario(
            async (world, broker) => {
                await world.push(broker, 5);
                const packets = String(await broker.call('LRANGE', 'imq:Work', 0, -1));
                const child = world.process(
                    `let count = 0;
                queue.on('message', () => new Promise(async () => { if (++count === 5) { ${source} } }));
                await queue.start();`,
                    { name: 'Work', options: SAFE },
                );

                await once(child, 'exit');
                world.check(
                    'they are back before the process is gone',
                    String(await broker.call('LRANGE', 'imq:Work', 0, -1)) === packets,
                );
                world.check(
                    'with no lease, and no crash',
                    String(await lastingKeys(world)) === 'imq:Work',
                );
                await world.queue(SAFE);
            },
            { brokers: 1 },
        );
}

exports['leases: a worker that is killed after stop() has not crashed'] = scenario(
    async (world, broker) => {
        await world.push(broker, 1);
        const child = world.process(
            `queue.on('message', () => new Promise(() => queue.stop().then(() => process.kill(process.pid, 'SIGKILL'))));
            await queue.start();`,
            { name: 'Work', options: SAFE },
        );

        await once(child, 'exit');
        await world.queue(SAFE);
        await world.expect('it returns', () => world.lost === 0);
        world.check('no crash is counted', (await crashCounts(world)).length === 0);
    },
    { brokers: 1 },
);

exports['leases: Redis accepts no more connections right after start()'] = scenario(
    async (world, broker) => {
        const queue = await world.queue(SAFE);

        await world.connected([broker], ':leases:');
        const [leaseConnection] = await world.connections(broker, ':leases:');
        const admin = new Redis(broker.address);

        world.defer(() => admin.disconnect());
        await admin.config('SET', 'maxclients', 1);
        await admin.client('KILL', 'ID', leaseConnection);
        await world.push(admin, 200);
        await world.expect('all are handled', () => world.lost === 0);
        await world.destroy(queue, 3000);
        await world.expect('no key is left', async () => (await admin.dbsize()) === 0, 15_000);
    },
    { brokers: 1, manager: { concurrency: 5 } },
);

exports['leases: 30 queues with spaces in their names keep their leases on a slow link'] = scenario(
    async world => {
        const { broker, proxy } = await world.remoteBroker();
        const options = { ...SAFE, watcherCheckDelay: 500 };
        const names = times(30, (_, index) => `Send mail ${index}`);
        const direct = world.createManager({ brokers: [broker.address], port: undefined });
        const child = world.process(
            `for (const name of ${JSON.stringify(names)}) {
                new core.ClusteredRedisQueue(name, queue.options).on('message', message => new Promise(() => process.send(message))).start();
            }`,
            { options },
        );
        const peers = names.map(name =>
            world.createQueue(name, { ...options, clusterManagers: [direct] }),
        );

        proxy.latency = 150;
        child.on('message', world.receive);
        await Promise.all(
            names.map(name =>
                broker.call('LPUSH', `imq:${name}`, JSON.stringify({ message: world.message() })),
            ),
        );
        await world.expect('all run', () => world.lost === 0);
        await Promise.all(peers.map(peer => peer.start()));
        const end = performance.now() + 9000;

        await world.expect(
            'more time passes than a takeover needs',
            () => performance.now() > end || world.duplicated,
        );
    },
    { brokers: 0 },
);

exports['leases: a job that ends within the grace of SIGTERM does not run again'] = scenario(
    async (world, broker) => {
        await world.push(broker, 1);
        const child = world.process(
            `queue.on('message', async message => {
                process.send(message);
                process.kill(process.pid, 'SIGTERM');
                await require('node:timers/promises').setTimeout(300);
            });
            await queue.start();`,
            { name: 'Work', options: SAFE },
        );

        await once(child.on('message', world.receive), 'exit');
        world.check('no key is left', (await lastingKeys(world)).length === 0);
    },
    { brokers: 1 },
);
