'use strict';

// An rpc client keeps each request until the reply arrives or `callTimeout` expires. The simulation
// covers cases that take minutes, and __test__/system/broker/drain/under-load.quiet.spec.js covers
// drains.

const { times } = require('../../../../harness/helpers.js');
const { leases, scenario } = require('./helpers.js');

const AT_LEAST_ONCE = { manager: { atLeastOnce: true } };

/** Source for a fake rpc service that replies after `ms`. */
const serviceSource = ms => `
    queue.on('message', async (request, to) => {
        process.send(to);
        await new Promise(resolve => setTimeout(resolve, ${ms}));
        await queue.send(request.from, { to, data: 2 * request.args[0], error: null, request });
    });
    await queue.start();`;

/** Starts a service whose handlers hang. Returns a list that collects a way to finish each one. */
async function waitingService(world, options) {
    const finishers = [];
    const beforeCall = () => new Promise(resolve => finishers.push(resolve));

    await world.service({ ...options, beforeCall });
    return finishers;
}

async function connectedClient(world, options) {
    const client = await world.client(options);

    await world.connected(world.fleet.brokers, ':client:reader');
    return client;
}

/** Makes the calls one at a time, so that they're spread over all brokers. */
async function startCalls(world, client, count, startedCount) {
    for (let sent = 1; sent <= count; sent += 1) {
        world.call(client);
        await world.expectAtLeast('the call starts', startedCount, sent);
    }
}

exports['calls: all are answered after a host with a broker and a service loses power'] = scenario(
    async world => {
        const { announcer, broker, proxy } = await world.remoteBroker();
        const settings = { manager: AT_LEAST_ONCE.manager, name: 'Calculator' };
        const doomed = world.process(serviceSource(60_000), settings);
        let started = 0;

        doomed.on('message', () => (started += 1));
        await world.connected(world.fleet.brokers, 'Calculator:reader');
        await startCalls(world, await connectedClient(world), 12, () => started);
        world.checkAbove(
            'the doomed broker holds leases',
            (await broker.call('KEYS', '*:worker:*')).length,
            0,
        );
        proxy.partition();
        announcer.abort();
        doomed.kill('SIGKILL');
        await broker.kill();

        world.process(serviceSource(0), settings);
        await world.expect('all calls are answered', () => world.lost === 0, 20_000);
        world.checkMatch(
            'the resend is logged',
            world.warnings,
            /\d+ unanswered calls are being resent/,
        );
        await world.expectEqual('the outbox empties', () => world.manager.stats().outbox.bytes, 0);
    },
    AT_LEAST_ONCE,
);

for (const [encoding, options] of Object.entries({ plain: {}, gzip: { useGzip: true } })) {
    exports[
        `calls: a stock service answers requests that were resent after a restart (${encoding})`
    ] = scenario(
        async (world, broker) => {
            const client = await connectedClient(world, options);
            const length = () => broker.call('LLEN', 'imq:Calculator');

            times(5, () => world.call(client));
            await world.expectEqual('all calls are queued', length, 5);
            const first = await broker.call('RPOP', 'imq:Calculator', 5);

            await broker.kill();
            await broker.start();
            await world.expectEqual('all calls are resent', length, 5);
            const copies = await broker.call('LRANGE', 'imq:Calculator', 0, -1);

            world.checkEqual(
                'no copy lacks a redelivery marker',
                copies.filter(copy => first.includes(copy)),
                [],
            );
            const { Calculator } = require('../../../../harness/calculator.js');
            const { host, port } = broker;

            // Core 2.x leaks connections.
            world.hasStockQueue = true;
            await new Calculator({
                ...options,
                host,
                logger: world.options.logger,
                port,
            }).start();
        },
        { ...AT_LEAST_ONCE, brokers: 1 },
    );
}

exports["calls: a restart only resends that broker's calls, and duplicate replies are dropped"] =
    scenario(async (world, broker, other) => {
        // A service also redelivers calls that it has just requeued, so keep its stats separate.
        const clusterManagers = [world.own(world.createManager())];
        const finishers = await waitingService(world, { clusterManagers });
        const client = await connectedClient(world);

        client.on('double', () => world.fail('rpc never sees a duplicate reply'));
        await startCalls(world, client, 10, () => finishers.length);
        const affected = (await broker.call('KEYS', '*:worker:*')).length;
        const [lease] = await other.call('KEYS', '*:worker:*');
        const { id, message: request } = JSON.parse(await other.call('LINDEX', lease, 0));

        await broker.kill();
        await broker.start();
        await world.expect('the copies are leased', async () => {
            const areResent = world.manager.stats().outbox.redelivered >= affected;

            return areResent && (await leases(world)).length >= 10;
        });
        const { redelivered } = world.manager.stats().outbox;

        world.checkEqual("only that broker's calls are resent", redelivered, affected);
        finishers.forEach(finish => finish());
        await world.expect('all calls are answered', () => world.lost === 0);
        world.checkEqual('no handler runs twice in one process', finishers.length, 10);

        const second = JSON.stringify({ id: 'other', message: { data: 0, request, to: id } });

        await other.call('LPUSH', `imq:${request.from}`, second);
        await world.expect('the duplicate reply is read', async () => {
            return !(await other.call('EXISTS', `imq:${request.from}`));
        });
        await world.expectEqual('no lease is left', () => leases(world), []);
    }, AT_LEAST_ONCE);

for (const [name, manager] of Object.entries({
    'by default': {},
    'with atLeastOnce': AT_LEAST_ONCE.manager,
})) {
    exports[`calls: callTimeout still applies while every broker is down, ${name}`] = scenario(
        async (world, broker) => {
            let runs = 0;

            await world.service({ beforeCall: () => (runs += 1) });
            const client = await connectedClient(world, { callTimeout: 1000 });

            await world.call(client);
            await broker.kill();
            await world.expect('the manager becomes unready', () => !world.manager.isReady);
            const startedAt = performance.now();
            const error = await client.double(1).catch(cause => cause);
            const waited = Math.round(performance.now() - startedAt);

            // rpc 1.x has no timer of its own.
            world.checkMatch('the call fails', error.code, /CALL_TIMEOUT|ERR_NO_BROKER/);
            world.checkAbove('the call waits for its timeout', waited, 900);
            world.checkBelow('the call fails soon after its timeout', waited, 3000);
            await broker.start();
            await world.expect('the manager is ready again', () => world.manager.isReady);
            await world.call(client);
            world.checkEqual('the failed call never runs', runs, 2);
        },
        { brokers: 1, manager },
    );
}

exports['calls: evictions are logged, unless the eviction policy spares queues'] = scenario(
    async (world, ...brokers) => {
        const policies = ['volatile-lru', 'allkeys-lru'];

        await world.send(await world.queue());
        for (const [index, broker] of brokers.entries()) {
            await broker.call('SET', 'cached', 1, 'EX', 600);
            await broker.call('CONFIG', 'SET', 'maxmemory-policy', policies[index]);
            await world.expect('the message arrives', () => world.lost === 0);
            await broker.call('CONFIG', 'SET', 'maxmemory', 1);
            await broker.call('CONFIG', 'SET', 'maxmemory', 0);
        }
        const lines = () => world.warnings.filter(line => /evicted.*may be lost/.test(line));

        await world.expect('an eviction is logged', () => lines().length > 0);
        world.checkEqual('only one eviction is logged', lines().length, 1);
        world.checkMatch('it names the allkeys-lru broker', lines()[0], brokers[1].address);
    },
);
