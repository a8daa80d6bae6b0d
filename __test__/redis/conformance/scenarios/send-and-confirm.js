'use strict';

// Tests `manager.sendAndConfirm()`. For forwarding and rescheduling, see job-recipes.js and
// bad-keys.js.

const { once } = require('node:events');
const { setImmediate: nextTurn } = require('node:timers/promises');
const v8 = require('node:v8');
const vm = require('node:vm');

const { createExports } = require('../../../../lib/exports.js');
const { loadBinding } = require('../../../../lib/native/load.js');
const { silentLogger, times } = require('../../../../harness/helpers.js');
const imqueue = require('../../../../harness/imqueue.js');
const { freePort } = require('../../../support/ports.js');
const { onAll, scenario, scheduled, setMaxMemory } = require('./helpers.js');

const idsOf = packets => packets.flat().map(packet => JSON.parse(packet).id);

/** Resolves with the job's ID or its error. */
const send = (world, ...args) => world.manager.sendAndConfirm(...args).catch(error => error);

for (const atLeastOnce of [false, true]) {
    const mode = `(atLeastOnce: ${atLeastOnce})`;

    exports[`sendAndConfirm: each call gets its own outcome ${mode}`] = scenario(
        async world => {
            await onAll(world, 'SET', 'imq:Audit', 'a string');
            const queue = world.createQueue('Sender');
            const [error, id, delayedId] = await Promise.all([
                send(world, queue, 'Audit', {}),
                send(world, queue, 'Work', world.message()),
                send(world, queue, 'Work', {}, 3_600_000),
            ]);

            world.checkMatch('the bad job fails', error, /imq:Audit.*WRONGTYPE/);
            world.checkEqual(
                'the good job is stored',
                idsOf(await onAll(world, 'LRANGE', 'imq:Work', 0, -1)),
                [id],
            );
            world.checkEqual('so is the delayed one', idsOf(await scheduled(world)), [delayedId]);
            await world.queue();
        },
        { manager: { atLeastOnce } },
    );

    exports[`sendAndConfirm: a job survives a sender that's killed right afterward ${mode}`] =
        scenario(async world => {
            const child = world.process(
                `manager.unref();
                await Promise.all(messages.map(job => manager.sendAndConfirm(queue, 'Work', job)));
                process.kill(process.pid, 'SIGKILL');`,
                { manager: { atLeastOnce }, messages: times(1000, () => world.message()) },
            );

            world.checkEqual('the calls resolve', await once(child, 'exit'), [null, 'SIGKILL']);
            await world.queue();
        });
}

exports['sendAndConfirm: calls wait out an outage that exceeds sendTimeout'] = scenario(
    async (world, broker) => {
        const queue = await world.queue();
        const results = [];

        await world.manager.ready();
        await broker.kill();
        await world.expect('the outage is noticed', () => !world.manager.isReady);
        times(5000, async () => results.push(await send(world, queue, 'Work', world.message())));
        // A plain `send()` resolves after `sendTimeout`.
        await world.send(queue);
        world.checkEqual('no call has settled', results.length, 0);
        await broker.start();
        await world.expectEqual(
            'every call resolves',
            () => results.filter(id => typeof id === 'string').length,
            5000,
        );
    },
    { brokers: 1, manager: { atLeastOnce: true, routing: { sendTimeout: 2000 } } },
);

exports['sendAndConfirm: clear() resolves a waiting call, and destroy() rejects it'] = scenario(
    async world => {
        const queue = await world.queue();

        await setMaxMemory(world, 1);
        const [cleared, abandoned] = ['Work', 'Other'].map(to => send(world, queue, to, {}));

        await world.expectMatch('the jobs wait', () => world.warnings, 'jobsBlocked');
        await queue.clear();
        world.checkEqual('the first resolves', typeof (await cleared), 'string');
        await world.destroy(queue);
        world.checkEqual('the second rejects', (await abandoned).code, 'ERR_NO_BROKER');
        world.receive(world.message());
    },
    { manager: { atLeastOnce: true } },
);

exports["sendAndConfirm: a queue that core delivers for is rejected, even if it's down"] = scenario(
    async world => {
        const { ClusteredRedisQueue, RedisQueue } = imqueue.core;
        const { logger } = world.options;
        const address = { host: '127.0.0.1', port: await freePort() };
        const emptyFleet = world.createManager({ discoveryOnly: true, port: address.port });

        world.hasStockQueue = true;
        for (const queue of [
            new RedisQueue('Sender', { ...address, logger }),
            new ClusteredRedisQueue('Sender', { cluster: [address], logger }),
            new ClusteredRedisQueue('Sender', { ...world.options, cluster: [address] }),
            new ClusteredRedisQueue('Sender', { clusterManagers: [emptyFleet], logger }),
        ]) {
            world.checkMatch(
                'the error says why',
                await send(world, queue, 'Work', {}),
                /was not sent.*"cluster" option/,
            );
        }
        world.receive(world.message());
    },
);

/** Creates a queue whose manager counts how often the real addon wakes the event loop. */
async function senderWithWakeupCount(world) {
    const binding = loadBinding();
    const sender = { wakeups: 0 };

    function Environment(wake) {
        return new binding.Environment(() => ((sender.wakeups += 1), wake()));
    }
    const { RustUDPClusterManager } = createExports(() => ({ ...binding, Environment }));
    const manager = new RustUDPClusterManager({ logger: silentLogger, port: world.fleet.port });

    sender.queue = await world.queue({ clusterManagers: [manager], name: 'Ordinary' });
    await manager.ready();
    return sender;
}

// A lazy confirmation waits for its transport's next tick. So if both kinds were lazy, or both were
// eager, the ordinary sender would be woken twice per round: once to resolve `send()`, and once for
// the confirmation. The exact rules are tested in crates/transport/src/simulation/directed/wakeups.rs.
exports['sendAndConfirm: its confirmations wake the event loop, but ordinary ones wait'] = scenario(
    async world => {
        const ROUNDS = 400;
        const queue = await world.queue({ name: 'Sender' });
        const ordinary = await senderWithWakeupCount(world);

        for (let round = 0; round < ROUNDS; round += 1) {
            await ordinary.queue.send('Work', world.message(), 0, () => {});
            await world.manager.sendAndConfirm(queue, 'Work', world.message());
        }
        world.checkBelow(
            'few rounds wake the ordinary sender twice',
            ordinary.wakeups,
            1.5 * ROUNDS,
        );
        // Don't read any sooner, since incoming messages wake the event loop too.
        await world.queue();
    },
);

/** Tracks named values without keeping them alive. */
class Watchlist {
    #refs = [];

    add(name, value) {
        this.#refs.push([name, new WeakRef(value)]);
        return value;
    }

    /** Resolves with the names of the values that survive a garbage collection. */
    async survivors() {
        // A `WeakRef` keeps its value until the end of the turn.
        await nextTurn();
        v8.setFlagsFromString('--expose-gc');
        vm.runInNewContext('gc')();
        return this.#refs.filter(([, ref]) => ref.deref()).map(([name]) => name);
    }
}

/** How to make a broker unusable, and how to repair it. */
const OUTAGES = {
    down: [broker => broker.kill(), broker => broker.start()],
    frozen: [broker => broker.freeze(), broker => broker.resume()],
    full: [1, 0].map(bytes => broker => broker.call('CONFIG', 'SET', 'maxmemory', bytes)),
};

for (const [outage, [begin, end]] of Object.entries(OUTAGES)) {
    exports[`sendAndConfirm: a waiting call doesn't keep its job while the broker is ${outage}`] =
        scenario(
            async (world, broker) => {
                const queue = await world.queue();
                const watchlist = new Watchlist();
                const sendJob = name =>
                    send(world, queue, 'Work', watchlist.add(name, world.message()));

                await world.manager.ready();
                await begin(broker);
                const calls = [sendJob('an early job')];

                // From here on, a plain `send()` may have to wait too.
                await world.expect('the outage is noticed', () => !world.manager.isReady);
                calls.push(sendJob('a late job'));
                world.checkEqual('no job is kept', await watchlist.survivors(), []);
                await end(broker);
                world.checkEqual(
                    'the calls were waiting, and now resolve',
                    (await Promise.all(calls)).map(id => typeof id),
                    ['string', 'string'],
                );
            },
            { brokers: 1, manager: { atLeastOnce: true } },
        );
}

exports['sendAndConfirm: a settled call keeps nothing'] = scenario(async world => {
    const queue = await world.queue();
    const watchlist = new Watchlist();

    /** The call's internal state is reachable from its error handler, and the other way around. */
    async function settle(to, job) {
        const wrapper = watchlist.add(`${to}: queue`, {
            send(...args) {
                watchlist.add(`${to}: error handler`, args[3]);
                return to === 'Stubbed' ? 'id' : queue.send(...args);
            },
        });
        const call = world.manager.sendAndConfirm(wrapper, to, watchlist.add(`${to}: job`, job));

        return watchlist.add(`${to}: promise`, call).then(
            () => 'stored',
            error => watchlist.add(`${to}: error`, error).name,
        );
    }

    await onAll(world, 'SET', 'imq:Audit', 'a string');
    world.checkEqual(
        'the calls end in every possible way',
        [
            await settle('Work', world.message()),
            await settle('Audit', {}),
            await settle('Unencodable', { number: 1n }),
            await settle('Stubbed', {}),
        ],
        ['stored', 'Error', 'TypeError', 'TypeError'],
    );
    world.checkEqual('nothing is kept', await watchlist.survivors(), []);
});
