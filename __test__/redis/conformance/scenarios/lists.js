'use strict';

// The `brokers` option and readiness. Tests that need a DNS server are in
// __test__/system/network/dns.spec.js.

const { once } = require('node:events');

const { TcpProxy } = require('../../../support/tcp-proxy.js');
const { sleep, waitForEvent } = require('../../../../harness/wait.js');
const { scenario, useList } = require('./helpers.js');

for (const [fault, { begin, end, inFlight }] of Object.entries({
    'is full': {
        begin: broker => broker.call('CONFIG', 'SET', 'maxmemory', 1),
        end: broker => broker.call('CONFIG', 'SET', 'maxmemory', 0),
    },
    'is frozen': { begin: broker => broker.freeze(), end: broker => broker.resume() },
    'is killed': { begin: broker => broker.kill(), end: broker => broker.start(), inFlight: 4 },
})) {
    exports[`list: calls continue while a broker ${fault}, and use it again once it recovers`] =
        scenario(
            async (world, bad, good) => {
                const manager = useList(world, [bad.address, `localhost:${good.port}`]);

                await world.service();
                const client = await world.client();

                world.check("the manager doesn't listen for heartbeats", !manager.listening);
                world.checkEqual('no datagram is received', manager.stats().discovery.datagrams, 0);
                world.traffic(() => world.call(client));
                await world.used(bad);
                await begin(bad);
                await world.flow(150);
                await world.expectBelow('calls are still answered', () => world.lost, 8, 1000);
                world.check('the manager stays ready', manager.isReady);
                await end(bad);
                await world.used(bad);
            },
            { inFlight },
        );
}

exports["list: entries can be objects, as in core's cluster option"] = scenario(
    async (world, ...brokers) => {
        const cluster = brokers.map(({ host, port }) => ({ host, port }));

        useList(world, cluster);
        await world.send(await world.queue());
    },
);

exports['ready() warns if it is called before start(), and resolves afterward'] = scenario(
    async (world, broker) => {
        const manager = useList(world, [broker.address]);
        const queue = world.createQueue();
        const ready = manager.ready();

        await world.expectMatch('a warning', () => world.warnings, /\[readyBeforeStart\]/, 8000);
        await queue.start();
        await world.resolves('ready()', ready);
        await world.send(queue);
    },
    { brokers: 1 },
);

exports['list: two addresses for the same Redis count as one broker, with the second on standby'] =
    scenario(
        async (world, broker) => {
            const proxy = await TcpProxy.start(broker);
            const slow = await TcpProxy.start(broker);
            const [first, second] = [proxy, slow].map(({ port }) => `127.0.0.1:${port}`);
            const manager = useList(world, [first, second, first]);
            const queue = world.createQueue('Work', { publishFanOut: true });

            slow.latency = 200;
            world.defer(() => slow.close());
            await queue.subscribe('News', world.receive);
            await queue.start();
            await world.expectEqual(
                'the addresses count as one broker',
                () => Object.keys(manager.stats().brokers).length,
                1,
            );
            await world.publish(queue);
            await world.expect('the event arrives', () => world.lost === 0);
            world.checkEqual(
                "there's only one reader",
                (await world.connections(broker, 'reader')).length,
                1,
            );
            proxy.close();
            await world.expectEqual(
                'the second address takes over',
                () => manager.stats().brokers[second]?.state,
                'ready',
            );
            await world.send(queue);
        },
        { brokers: 1 },
    );

exports[
    'list: a standby address takes over from a hung one, and a "down" applies to both addresses'
] = scenario(
    async (world, other) => {
        // Whichever address connects first wins. This broker must never have announced itself,
        // because a silenced one's last heartbeat can still be on its way.
        const broker = await world.fleet.add({ announce: false });
        const proxy = await TcpProxy.start(broker);
        const first = `127.0.0.1:${proxy.port}`;
        const manager = useList(world, [first, other.address], {
            port: world.fleet.port,
            atLeastOnce: true,
        });
        const state = address => manager.stats().brokers[address]?.state;
        const queue = await world.queue();

        world.defer(() => proxy.close());
        await world.expectEqual('the listed address connects', () => state(first), 'ready');
        const added = waitForEvent(manager, 'add', ({ port }) => port === broker.port);

        await broker.announce();
        await world.resolves('the "add" event', added);
        await world.expect('the announced address is on standby', () => !state(broker.address));
        await broker.leave();
        await world.expectEqual('the listed address leaves too', () => state(first), 'leaving');
        await broker.announce();
        await world.expectEqual('the listed address returns', () => state(first), 'ready');
        proxy.partition();
        await world.expectEqual('the standby takes over', () => state(broker.address), 'ready');
        proxy.heal();
        await world.send(queue);
    },
    { brokers: 1 },
);

exports["readiness: the manager isn't ready while writes are forbidden, or after stop()"] =
    scenario(
        async (world, broker) => {
            const queue = await world.queue();

            await broker.call('ACL', 'SETUSER', 'default', '-lpush');
            world.traffic(() => queue.send('Nobody', {}, 0, () => {}));
            await world.expect('the manager becomes unready', () => !world.manager.isReady, 3000);
            await broker.call('ACL', 'SETUSER', 'default', '+lpush');
            await world.expect('the manager is ready again', () => world.manager.isReady, 3000);
            world.stopTraffic();
            await world.send(queue);
            await world.settle(3000);
            await queue.stop();
            world.check('the manager is unready after stop()', !world.manager.isReady);
        },
        { brokers: 1 },
    );

exports['list: announced brokers are used too if a port is set'] = scenario(
    async (world, announced) => {
        const listed = await world.fleet.add({ announce: false });
        const manager = useList(world, [listed.address, announced.address], {
            port: world.fleet.port,
        });
        const third = await world.fleet.add();
        const queue = await world.queue();

        world.traffic(() => world.send(queue));
        await Promise.all([listed, third].map(broker => world.used(broker)));
        await Promise.all([announced, third].map(broker => broker.silence()));
        await world.expectEqual(
            'both lapse, but only the unlisted one is removed',
            () => ({ lapsed: manager.stats().discovery.lapsed, servers: manager.servers.length }),
            { lapsed: 2, servers: 2 },
        );
        await world.used(announced);
    },
    { brokers: 1 },
);

exports['list: with discoveryOnly, core delivers the messages and readiness is unknown'] = scenario(
    async (world, ...brokers) => {
        const manager = useList(
            world,
            brokers.map(broker => broker.address),
            { discoveryOnly: true },
        );

        world.hasStockQueue = true;
        await world.send(await world.queue());
        world.check('isReady is false', !manager.isReady);
        world.check('ready() rejects', await manager.ready().catch(Boolean));
    },
);

for (const [fault, { begin, cause, end, state }] of Object.entries({
    'all brokers are dead': {
        begin: broker => broker.kill(),
        cause: /ECONNREFUSED/,
        end: broker => broker.start(),
        state: 'disconnected',
    },
    'all brokers are frozen': {
        begin: broker => broker.freeze(),
        cause: /no reply/,
        end: broker => broker.resume(),
        state: 'hung',
    },
    'all brokers are full': {
        begin: broker => broker.call('CONFIG', 'SET', 'maxmemory', 1),
        cause: /OOM/,
        end: broker => broker.call('CONFIG', 'SET', 'maxmemory', 0),
        state: 'refusing',
    },
    'the password is wrong': {
        begin: async broker => {
            await broker.call('ACL', 'SETUSER', 'app', 'resetpass', '>other');
            await broker.call('CLIENT', 'KILL', 'USER', 'app');
        },
        cause: /WRONGPASS/,
        end: broker => broker.call('ACL', 'SETUSER', 'app', '>secret'),
        state: 'disconnected',
    },
    'reading is forbidden': {
        begin: broker => broker.call('ACL', 'SETUSER', 'app', '-brpop'),
        cause: /imq:Work is not being read.*NOPERM/,
        end: broker => broker.call('ACL', 'SETUSER', 'app', '+brpop'),
        state: 'ready',
    },
})) {
    for (const source of ['heartbeats', 'a list']) {
        exports[`readiness with ${source}: unready while ${fault}, then ready again`] = scenario(
            async (world, ...brokers) => {
                const manager =
                    source === 'a list'
                        ? useList(
                              world,
                              brokers.map(one => one.address),
                          )
                        : world.manager;
                const whyNot = () =>
                    manager.ready({ signal: AbortSignal.timeout(1) }).then(() => '', String);

                world.checkMatch(
                    'the manager is unready until a queue starts',
                    await whyNot(),
                    /^AbortError.*no queue has been started/,
                );
                const queue = await world.queue({ password: 'secret', username: 'app' });

                await world.resolves('ready()', manager.ready());
                await Promise.all(brokers.map(begin));
                await world.expect(
                    'the manager becomes unready within 3 s',
                    () => !manager.isReady,
                    3000,
                );
                await world.expectMatch('ready() names the cause', whyNot, cause);
                if (source === 'a list') {
                    const { lastError = 'no reply', ...stats } =
                        manager.stats().brokers[brokers[0].address];

                    world.checkEqual(`stats() shows the state (${lastError})`, stats.state, state);
                    world.check("lastError isn't empty", lastError);
                    // Let the backoff reach its maximum.
                    await sleep(4000);
                    world.check('the manager stays unready', !manager.isReady);
                }
                await end(brokers[0]);
                await world.resolves(
                    'ready() within 3 s',
                    manager.ready({ signal: AbortSignal.timeout(3000) }),
                );
                await end(brokers[1]);
                await world.send(queue);
            },
            { args: ['--user', 'app', 'on', '>secret', '~*', '&*', '+@all'] },
        );
    }
}

exports['list: a service that starts while all brokers are down logs why, and connects later'] =
    scenario(
        async (world, broker) => {
            await broker.kill();
            const child = world.process(
                `const list = createManager('ours', { brokers: ['${broker.address}'], logger: { ...silentLogger, warn: line => process.send(line) } });

            await manager.destroy();
            process.channel.unref();
            await new core.ClusteredRedisQueue('Work', { clusterManagers: [list], logger: silentLogger }).on('message', message => process.send(message)).start();`,
                {},
            );

            world.checkMatch(
                'the cause is logged',
                await once(child, 'message'),
                /cannot connect \(ECONNREFUSED/,
            );
            child.on('message', message => message.number && world.receive(message));
            await broker.start();
            await world.push(broker, 1);
        },
        { brokers: 1 },
    );
