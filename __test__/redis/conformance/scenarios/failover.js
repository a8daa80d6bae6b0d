'use strict';

// Primaries and replicas swapping roles, and servers that can't act as a primary. See
// __test__/system/network/dns.spec.js for failover by DNS.

const { once } = require('node:events');

const { freePort } = require('../../../support/ports.js');
const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');
const { QUICK_SYNC, failOver, replicate } = require('../../../support/replication.js');
const { TcpProxy } = require('../../../support/tcp-proxy.js');
const { SAFE, leases, scenario, useList } = require('./helpers.js');

const SETTINGS = {
    'by default': [{}, {}],
    'with atLeastOnce': [{ atLeastOnce: true }, {}],
};

/** Starts a steady stream of calls, a tenth of them delayed. */
async function startCalls(world, primary, options) {
    await world.service({ ...options, brokers: [primary] });
    const client = await world.client(options);

    world.traffic(() => world.call(client, world.sent % 10 === 0 ? 500 : 0));
    await world.used(primary);
}

for (const [setting, [managerOptions, queueOptions]] of Object.entries(SETTINGS)) {
    exports[`failover: calls survive behind a proxy that switches 3 s late, ${setting}`] = scenario(
        async (world, primary, replica) => {
            const proxy = await TcpProxy.start(primary);
            const manager = useList(world, [`127.0.0.1:${proxy.port}`], managerOptions);

            world.defer(() => proxy.close());
            await replicate(replica, primary);
            await startCalls(world, primary, queueOptions);
            await failOver(primary, replica);
            await world.flow(300);
            world.check("the manager isn't ready", !manager.isReady);
            world.checkMatch('the cause is logged', world.warnings, /not the primary: READONLY/);
            // The proxy leaves existing connections on the old primary.
            proxy.moveTo(replica);
            await world.expect('the manager is ready again', () => manager.isReady);
            await world.flow(100);
            world.checkNoMatch('no read error is logged', world.warnings, /cannot read/);
        },
        { args: QUICK_SYNC, settleTimeout: 15_000 },
    );

    exports[
        `failover: calls follow the primary back and forth when both nodes are listed, ${setting}`
    ] = scenario(
        async (world, first, second) => {
            await replicate(second, first);
            const manager = useList(world, [first.address, second.address], managerOptions);
            const isInUse = ({ address }) => manager.stats().brokers[address].state === 'ready';

            await startCalls(world, first, queueOptions);
            for (const [primary, replica] of [
                [first, second],
                [second, first],
            ]) {
                await replicate(replica, primary);
                await failOver(primary, replica);
                await world.expect(
                    'only the new primary is in use',
                    () => isInUse(replica) && !isInUse(primary),
                );
                await world.flow(100);
            }
        },
        { args: QUICK_SYNC, settleTimeout: 15_000 },
    );

    exports[
        `failover: calls follow the primary in cluster mode with a hash tag prefix, ${setting}`
    ] = scenario(
        async world => {
            const busPorts = [await freePort(), await freePort()];
            const [primary, replica] = await Promise.all(
                busPorts.map(port =>
                    world.fleet.add({
                        announce: false,
                        args: [
                            ...QUICK_SYNC,
                            '--cluster-enabled',
                            'yes',
                            '--cluster-port',
                            String(port),
                        ],
                    }),
                ),
            );
            const primaryId = await primary.call('CLUSTER', 'MYID');

            await primary.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16_383);
            await replica.call('CLUSTER', 'MEET', primary.host, primary.port, busPorts[0]);
            await world.expect('the nodes meet', () =>
                replica.call('CLUSTER', 'REPLICATE', primaryId).catch(() => false),
            );
            await world.expectMatch(
                'the replica syncs',
                () => replica.call('INFO'),
                /master_link_status:up/,
                30_000,
            );
            await world.expectMatch(
                'the primary sees its replica',
                () => primary.call('CLUSTER', 'NODES'),
                /slave/,
                30_000,
            );
            await world.expectMatch(
                'the cluster is up',
                () => primary.call('CLUSTER', 'INFO'),
                /state:ok/,
            );

            const manager = useList(world, [primary.address, replica.address], managerOptions);

            await startCalls(world, primary, { ...queueOptions, prefix: '{imq}' });
            await replica.call('CLUSTER', 'FAILOVER');
            await world.expectEqual(
                'the new primary is ready',
                () => manager.stats().brokers[replica.address].state,
                'ready',
            );
            await world.flow(100);
        },
        { brokers: 0, settleTimeout: 15_000 },
    );
}

exports['failover: a lease connection leaves the replica that a proxy sent it to'] = scenario(
    async (world, primary, replica) => {
        const proxy = await TcpProxy.start(primary);

        world.defer(() => proxy.close());
        await replicate(replica, primary);
        useList(world, [`127.0.0.1:${proxy.port}`], { atLeastOnce: true });
        await world.queue({ brokers: [primary] });
        await world.connected([primary], ':leases:');
        // The writer and the reader stay on the primary.
        proxy.moveTo(replica);
        proxy.reset(':leases:');
        await world.expectMatch(
            'the replica rejects a write',
            () => replica.call('INFO', 'errorstats'),
            /READONLY/,
        );
        proxy.moveTo(primary);
        await world.push(primary, 100);
        await world.expect('every job runs', () => world.lost === 0);
        await world.expectEqual('every lease is acknowledged', () => leases(world), []);
        await world.connected([primary], ':leases:');
    },
    { args: QUICK_SYNC },
);

for (const role of ['leases', 'reader']) {
    exports[`failover: a ${role} connection leaves a writable replica, and no job repeats`] =
        scenario(
            async (world, primary, replica) => {
                const proxy = await TcpProxy.start(primary);

                world.defer(() => proxy.close());
                await replicate(replica, primary);
                await replica.call('CONFIG', 'SET', 'replica-read-only', 'no');
                useList(world, [`127.0.0.1:${proxy.port}`], { atLeastOnce: true });
                await world.queue({ brokers: [primary] });
                await world.connected([primary], ':leases:');
                proxy.moveTo(replica);
                proxy.reset(`:${role}:`);
                await world.expectMatch(
                    'the cause is logged',
                    () => world.warnings,
                    /not the primary: this connection reached a replica/,
                );
                proxy.moveTo(primary);
                await world.push(primary, 100);
                await world.expect('every job runs', () => world.lost === 0);
                await world.expectEqual('every lease is acknowledged', () => leases(world), []);
                await world.connected([primary], `:${role}:`);
            },
            { args: QUICK_SYNC },
        );
}

exports['failover: a writer leaves a writable replica once a reader finds the primary'] = scenario(
    async (world, primary, replica) => {
        const proxy = await TcpProxy.start(replica);

        world.defer(() => proxy.close());
        await replicate(replica, primary);
        await replica.call('CONFIG', 'SET', 'replica-read-only', 'no');
        useList(world, [`127.0.0.1:${proxy.port}`], { atLeastOnce: true });
        await world.queue({ brokers: [replica] });
        proxy.moveTo(primary);
        proxy.reset(':reader:');
        await world.connected([primary], ':writer');
        await world.push(primary, 100);
        await world.expect('every job runs', () => world.lost === 0);
        await world.expectEqual('every lease is acknowledged', () => leases(world), []);
    },
    { args: QUICK_SYNC },
);

exports['failover: a writable replica works if every connection uses it'] = scenario(
    async (world, primary, replica) => {
        await replicate(replica, primary);
        await replica.call('CONFIG', 'SET', 'replica-read-only', 'no');
        const manager = useList(world, [replica.address], { atLeastOnce: true });
        const queue = await world.queue({ brokers: [replica] });

        await world.connected([replica], ':leases:');
        await world.push(replica, 100);
        await world.send(queue);
        await world.expect('every job runs', () => world.lost === 0);
        await world.expect('our copy is released', () => manager.stats().outbox.messages === 0);
        world.check('nothing is resent', manager.stats().outbox.redelivered === 0);
        await world.expectEqual('every lease is acknowledged', () => leases(world), []);
        world.checkNoMatch('no connection is refused', world.warnings, /not the primary/);
    },
    { args: QUICK_SYNC },
);

exports['failover: resends end after a primary becomes a writable replica'] = scenario(
    async (world, broker) => {
        const manager = useList(world, [broker.address], { atLeastOnce: true });
        const queue = await world.queue({ brokers: [broker] });

        await manager.ready();
        await broker.call('CONFIG', 'SET', 'replica-read-only', 'no');
        await broker.call('REPLICAOF', '127.0.0.1', 1);
        await world.send(queue);
        await world.expect('the job runs', () => world.lost === 0);
        await world.expect('our copy is released', () => manager.stats().outbox.messages === 0);
        world.allowedDuplicates = manager.stats().outbox.redelivered;
    },
    { brokers: 1 },
);

exports['failover: a backlog survives the full sync of a demoted primary that stays writable'] =
    scenario(
        async (world, demoted, primary) => {
            const manager = useList(world, [demoted.address], { atLeastOnce: true });
            const sender = await world.createQueue('Sender').start();

            await world.send(sender);
            await manager.flush();
            await demoted.call('CONFIG', 'SET', 'replica-read-only', 'no');
            // The sync only starts once the sender has resent the job to the same server.
            await demoted.call('REPLICAOF', '127.0.0.1', 1);
            await world.expectEqual('the job is resent', () => demoted.call('LLEN', 'imq:Work'), 2);
            await replicate(demoted, primary);
            await world.queue({ brokers: [demoted] });
            await world.expect('the job runs', () => world.lost === 0);
            await world.expect('our copy is released', () => manager.stats().outbox.messages === 0);
            world.allowedDuplicates = manager.stats().outbox.redelivered;
        },
        { args: QUICK_SYNC },
    );

exports['failover: a backlog survives if its broker syncs and is promoted while we are away'] =
    scenario(
        async (world, broker, other) => {
            const proxy = await TcpProxy.start(broker);

            world.defer(() => proxy.close());
            const manager = useList(world, [`127.0.0.1:${proxy.port}`], { atLeastOnce: true });

            await world.send(await world.createQueue('Sender').start());
            await manager.flush();
            proxy.partition();
            await replicate(broker, other);
            await broker.call('REPLICAOF', 'NO', 'ONE');
            proxy.heal();
            await world.queue({ brokers: [broker] });
            await world.expect('the job runs', () => world.lost === 0);
        },
        { args: QUICK_SYNC },
    );

exports["failover: a dead worker's job is recovered while new connections only reach a replica"] =
    scenario(
        async (world, primary, replica) => {
            const proxy = await TcpProxy.start(primary);

            world.defer(() => proxy.close());
            await replicate(replica, primary);
            const child = world.process(
                `queue.on('message', () => new Promise(() => process.send('running')));
                await queue.start();`,
                { name: 'Work', options: SAFE },
            );

            await Promise.all([once(child, 'message'), world.push(primary, 1)]);
            useList(world, [`127.0.0.1:${proxy.port}`], { atLeastOnce: true });
            await world.queue({ brokers: [primary] });
            await world.connected([primary], `:reader:pid:${process.pid}:`);
            await world.connected([primary], `:leases:pid:${process.pid}:`);
            proxy.moveTo(replica);
            proxy.reset(':leases:');
            child.kill('SIGKILL');
            await world.expect('the job runs', () => world.lost === 0, 20_000);
            world.checkMatch('the cause is logged', world.warnings, /not the primary: READONLY/);
        },
        { args: QUICK_SYNC },
    );

exports['failover: a send fails with READONLY if its broker stays a replica'] = scenario(
    async (world, broker) => {
        useList(world, [broker.address], { routing: { sendTimeout: 1500 } });
        const queue = await world.queue();
        const errors = [];

        await broker.call('REPLICAOF', '127.0.0.1', 1);
        await queue.send('Work', {}, 0, error => errors.push(error));
        await world.expect('the send fails', () => errors.length > 0);
        world.checkEqual('the error has a code', errors[0]?.code, 'ERR_NO_BROKER');
        world.checkMatch('the error names the cause', errors, /READONLY/);
        await broker.call('REPLICAOF', 'NO', 'ONE');
        await world.expect(
            'the manager is ready again',
            () => world.options.clusterManagers[0].isReady,
        );
        await world.send(queue);
    },
    { brokers: 1 },
);

exports['failover: a fire-and-forget message is resent, even if the pause exceeds writeTimeout'] =
    scenario(
        async (world, primary, replica) => {
            await replicate(replica, primary);
            useList(world, [primary.address, replica.address], { routing: { writeTimeout: 500 } });
            const queue = await world.queue({ brokers: [primary] });

            // FAILOVER pauses all writes until the replica has caught up.
            replica.freeze();
            await primary.call('SET', 'lag', 1);
            await primary.call('FAILOVER');
            await world.send(queue);
            await world.expect('the write times out', () =>
                /no reply in 500 ms/.test(world.warnings),
            );
            replica.resume();
        },
        { args: QUICK_SYNC, settleTimeout: 15_000 },
    );

exports['a Redis without BLMOVE is reported as too old for safeDelivery'] = scenario(
    async world => {
        const queue = await world.queue(SAFE);
        const whyNotReady = () =>
            world.manager.ready({ signal: AbortSignal.timeout(1) }).catch(String);

        await world.expect('the required version is logged', () =>
            /"safeDelivery" need.*6\.2/.test(world.warnings),
        );
        await world.expectMatch('ready() names the required version', whyNotReady, /6\.2/);
        await world.destroy(queue);
        await world.send(await world.queue());
    },
    { args: ['--rename-command', 'BLMOVE', ''], brokers: 1 },
);

exports['an announced Sentinel is identified in the log'] = scenario(async world => {
    const info = 'redis_mode:sentinel\r\n';
    // The replies to PING, CLIENT SETNAME and INFO.
    const sentinel = await startFakeTcpServer(`+PONG\r\n+OK\r\n$${info.length}\r\n${info}\r\n`);

    world.defer(() => sentinel.close());
    await world.announce(sentinel.port);
    await world.send(await world.queue());
    await world.expect('the Sentinel is logged', () => /this is a Sentinel/.test(world.warnings));
});
