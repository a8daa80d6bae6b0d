'use strict';

// `safeDelivery` with real processes and Redis. The simulation in crates/transport covers fault
// timing.

const { once } = require('node:events');
const { Redis } = require('ioredis');

const { times } = require('../../../../harness/helpers.js');
const { CORE_ACL, SAFE, failureCounts, lastingKeys, leases, scenario } = require('./helpers.js');

/** Starts a worker that takes `count` messages and never finishes any of them. */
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
    'if its queue name has a colon': { name: 'mail:worker:high', send: { useGzip: true } },
    'while all brokers are full': { prepare: ['CONFIG', 'SET', 'maxmemory', 1] },
    'under an ACL that forbids EVAL, CONFIG and CLIENT': {
        prepare: ['ACL', 'SETUSER', 'default', '-eval', '-config', '-client'],
    },
})) {
    exports[`leases: a killed worker's messages are recovered ${how}`] = scenario(
        async (world, ...brokers) => {
            const child = await stuckWorker(world, { name, send });
            const queue = await world.queue({ name, ...SAFE });

            await Promise.all(brokers.map(broker => prepare && broker.call(...prepare)));
            child.kill('SIGKILL');
            await world.expect('all messages are handled within 10 s', () => world.lost === 0);
            for (const broker of brokers) {
                await world.expectEqual(
                    "only the survivor's heartbeat is left",
                    () => broker.call('ZCARD', `imq:${queue.name}:lease-heartbeats`),
                    1,
                );
            }
            await world.destroy(queue);
            await world.expectEqual(
                'no keys are left except failure counts, which expire',
                async () => (await lastingKeys(world)).filter(key => !key.includes(':failures:')),
                [],
            );
        },
    );
}

exports["leases: messages survive two worker crashes in a row under core's ACL"] = scenario(
    async world => {
        const options = { ...SAFE, password: 'secret', username: 'app' };
        const first = await stuckWorker(world, { options });

        first.kill('SIGKILL');
        const second = await stuckWorker(world, { options, sends: false });

        second.kill('SIGKILL');
        await world.queue(options);
        await world.expect(
            'all messages are handled after a backoff',
            () => world.lost === 0,
            15_000,
        );
        world.checkNoMatch('no command is rejected', world.warnings, /NOPERM|Redis rejected/);
    },
    { args: ['--user', 'app', 'on', '>secret', '~imq:*', '&*', ...CORE_ACL] },
);

exports["leases: recovery doesn't scan a broker that has a million keys"] = scenario(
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
        await world.expect('all messages are handled within 10 s', () => world.lost === 0);
        world.checkBelow("there's no full scan", await world.count(broker, 'scan'), 200);
    },
    { brokers: 1 },
);

exports['leases: a call runs again if its worker is killed before the reply is confirmed'] =
    scenario(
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

exports["leases: a large reply on a slow link doesn't delay heartbeats"] = scenario(
    async world => {
        const { broker, proxy } = await world.remoteBroker();
        const options = { brokers: [broker], safeDelivery: true, safeDeliveryTtl: 5000 };
        const worker = await world.queue(options);

        proxy.uplink = 1_000_000;
        worker.on('message', (_, to) =>
            worker.send('Caller-0:client', { text: 'x'.repeat(10_000_000), to }),
        );
        await world.push(broker, 1);
        await world.expect('the message is handled', () => world.lost === 0);
        await world.queue({ ...options, clusterManagers: [world.createManager()] });
        await world.expect(
            'the reply arrives',
            () => broker.call('LLEN', 'imq:Caller-0:client'),
            20_000,
        );
        await world.expectEqual('the lease is acknowledged', () => leases(world), []);
    },
    { brokers: 0 },
);

exports['leases: a service works off a backlog of calls that has filled every broker'] = scenario(
    async (world, ...brokers) => {
        const client = await world.client(SAFE);

        times(500, () => world.call(client));
        await world.manager.flush();
        await Promise.all(brokers.map(broker => broker.call('CONFIG', 'SET', 'maxmemory', 1)));
        await world.service(SAFE);
    },
    { manager: { atLeastOnce: true } },
);

exports['leases: a worker empties a full broker even though its caller is dead'] = scenario(
    async (world, broker) => {
        const worker = world.createQueue('Work', SAFE);

        await world.push(broker, 300);
        await broker.call('CONFIG', 'SET', 'maxmemory', 1);
        await worker.on('message', (_, to) => worker.send('Dead-0:client', { to })).start();
        await world.expectEqual(
            'all messages are handled and acknowledged',
            async () => ({ lost: world.lost, leases: (await leases(world)).length }),
            { lost: 0, leases: 0 },
        );
        world.checkBelow(
            'few replies are forced onto the full broker',
            await broker.call('LLEN', 'imq:Dead-0:client'),
            100,
        );
        await broker.call('CONFIG', 'SET', 'maxmemory', 0);
        await world.expectEqual(
            'the other replies follow',
            () => broker.call('LLEN', 'imq:Dead-0:client'),
            300,
        );
    },
    { brokers: 1 },
);

exports['leases: a stock queue can read messages recovered from a dead worker'] = scenario(
    async world => {
        const child = await stuckWorker(world, { send: { useGzip: true } });
        const survivor = await world.queue({
            ...SAFE,
            clusterManagers: [world.createManager({ concurrency: 1 })],
        });
        let finish;

        // Its only slot stays busy, so it requeues the leases but handles just one message.
        survivor.on('message', () => new Promise(resolve => (finish = resolve)));
        child.kill('SIGKILL');
        await world.expectEqual('the survivor takes one message', () => world.lost, 19);
        await world.stockQueue('Work', { useGzip: true });
        await world.expect('all messages are handled', () => world.lost === 0);
        finish();
    },
);

const CLEAN_EXITS = {
    SIGTERM: [`process.kill(process.pid, 'SIGTERM');`, 0],
    'process.exit(0)': ['process.exit(0);', 0],
    "exit-hook's process.exit(143)": ['process.exit(143);', 143],
    'process.exit(1) after stop()': ['await queue.stop(); process.exit(1);', 1],
    'a natural exit after destroy()': [
        'await mustFinish(queue.destroy()); process.disconnect();',
        0,
    ],
};

for (const [exit, [source, code]] of Object.entries(CLEAN_EXITS)) {
    exports[`leases: running messages are requeued in order on ${exit}`] = scenario(
        async (world, broker) => {
            await world.push(broker, 5);
            const packets = String(await broker.call('LRANGE', 'imq:Work', 0, -1));
            const child = world.process(
                `let count = 0;
                queue.on('message', () => new Promise(async () => { if (++count === 5) { ${source} } }));
                await queue.start();`,
                { name: 'Work', options: SAFE },
            );

            world.checkEqual('the exit code is as expected', (await once(child, 'exit'))[0], code);
            world.checkEqual(
                'the messages are requeued before the process exits',
                String(await broker.call('LRANGE', 'imq:Work', 0, -1)),
                packets,
            );
            world.checkEqual('no lease or failure count is left', await lastingKeys(world), [
                'imq:Work',
            ]);
            await world.queue(SAFE);
        },
        { brokers: 1 },
    );
}

exports["leases: killing a worker after stop() doesn't count as a failure"] = scenario(
    async (world, broker) => {
        await world.push(broker, 1);
        const child = world.process(
            `queue.on('message', () => new Promise(() => queue.stop().then(() => process.kill(process.pid, 'SIGKILL'))));
            await queue.start();`,
            { name: 'Work', options: SAFE },
        );

        await once(child, 'exit');
        await world.queue(SAFE);
        await world.expect('the message is recovered', () => world.lost === 0);
        world.checkEqual('no crash is counted', await failureCounts(world), []);
    },
    { brokers: 1 },
);

exports['leases: a worker keeps working if Redis hits maxclients right after start()'] = scenario(
    async (world, broker) => {
        const queue = await world.queue(SAFE);

        await world.connected([broker], ':leases:');
        const [leaseConnection] = await world.connections(broker, ':leases:');
        const admin = new Redis(broker.address);

        world.defer(() => admin.disconnect());
        await admin.config('SET', 'maxclients', 1);
        await admin.client('KILL', 'ID', leaseConnection);
        await world.push(admin, 200);
        await world.expect('all messages are handled', () => world.lost === 0);
        await world.destroy(queue, 3000);
        await world.expectEqual('no keys are left', () => admin.dbsize(), 0, 15_000);
    },
    { brokers: 1, manager: { concurrency: 5 } },
);

exports['leases: 30 queues with spaces in their names keep their leases on a slow link'] = scenario(
    async world => {
        const { broker, proxy } = await world.remoteBroker();
        const options = { ...SAFE, watcherCheckDelay: 500 };
        const names = times(30, index => `Send mail ${index}`);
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
        await world.expect('all handlers start', () => world.lost === 0);
        await Promise.all(peers.map(peer => peer.start()));
        const deadline = performance.now() + 9000;

        await world.expect(
            'a takeover has had time to happen',
            () => performance.now() > deadline || world.duplicated,
        );
    },
    { brokers: 0 },
);

exports["leases: a job that finishes within the SIGTERM grace period doesn't run again"] = scenario(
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
        world.checkEqual('no keys are left', await lastingKeys(world), []);
    },
    { brokers: 1 },
);
