'use strict';

// The load that many processes put on a broker must not grow quadratically. Each manager has its
// own transport and connections, so it stands in for a process.

const { once } = require('node:events');
const { connect } = require('node:net');
const { createInterface } = require('node:readline');

const { times } = require('../../../../harness/helpers.js');
const { readInfo } = require('../../../../harness/info.js');
const { sleep, waitForEvent } = require('../../../../harness/wait.js');
const { keys, scenario } = require('./helpers.js');

const AT_LEAST_ONCE = { brokers: 1, manager: { atLeastOnce: true } };

/** Starts `count` queues, each with its own manager. */
function startProcesses(world, count, name, options) {
    const brokers = world.fleet.brokers.map(broker => broker.address);
    const start = async () => {
        const clusterManagers = [world.createManager({ brokers, port: undefined })];
        const queue = world.createQueue(name, { clusterManagers, ...options });

        await queue.start();
        return queue;
    };

    return Promise.all(times(count, start));
}

/**
 * Counts runs of the script that moves due jobs, by the command it starts with. `INFO` can't tell
 * that apart from the lease scripts' commands. Resolves with a function that returns the total.
 */
async function countDueScripts(broker) {
    // ioredis's `monitor()` rejects if a busy broker's first line arrives along with its OK.
    const socket = connect(broker.port, broker.host);
    const monitor = createInterface({ crlfDelay: Infinity, input: socket });
    let runs = 0;

    socket.write('MONITOR\r\n');
    await once(monitor, 'line');
    monitor.on('line', line => {
        runs += Number(line.endsWith('"ZREMRANGEBYSCORE" "imq:Work:delayed" "1" "0"'));
    });
    return async () => {
        const isLast = line => line.endsWith('"done"');

        await Promise.all([waitForEvent(monitor, 'line', isLast), broker.call('ECHO', 'done')]);
        socket.destroy();
        return runs;
    };
}

/** Measures how much a counter grows per second. */
async function rate(read, seconds) {
    const [before, startedAt] = [await read(), performance.now()];

    await sleep(1000 * seconds);
    return Math.round((1000 * ((await read()) - before)) / (performance.now() - startedAt));
}

exports['fleet cost: replies to 300 dead clients cause little polling'] = scenario(
    async (world, broker) => {
        const service = await world.queue();

        await Promise.all(times(300, number => service.send(`Gone-${number}:client`, {})));
        await world.expect(
            'the service starts looking for the clients',
            async () => (await world.count(broker, 'exists')) > 0,
        );
        await world.expectBelow(
            'polling drops below 500 commands per second',
            () => rate(() => readInfo(broker, 'total_commands_processed'), 8),
            500,
            15_000,
        );
        await world.send(service);
    },
    AT_LEAST_ONCE,
);

exports['fleet cost: only clients that are waiting for a reply have a presence key'] = scenario(
    async world => {
        const [caller] = await Promise.all(times(50, () => world.client()));
        const announced = () => keys(world, '*:client:reader-presence');

        world.call(caller);
        await world.expect(
            'the caller writes a presence key',
            async () => (await announced()).length > 0,
        );
        world.checkEqual('no other client writes one', (await announced()).length, 1);
        await world.service();
        await world.expectEqual('the key expires', announced, []);
    },
    AT_LEAST_ONCE,
);

exports['fleet cost: only one of 30 processes sweeps, and another takes over when it exits'] =
    scenario(async (world, broker) => {
        const options = { cleanup: true, cleanupFilter: '*:client', watcherCheckDelay: 500 };
        const listings = () => world.count(broker, 'client|list');
        const [first] = await startProcesses(world, 1, 'Work', options);

        await broker.call('LPUSH', 'imq:Gone-1:client', 'a reply');
        await world.expect('the first process sweeps', listings);
        await startProcesses(world, 29, 'Work', options);
        const perSecond = await rate(listings, 3);

        world.checkAtMost('CLIENT LIST runs at most 3 times per second', perSecond, 3);
        await world.destroy(first);
        const before = await listings();

        await world.expectAbove('another process takes over', listings, before + 2);
        await world.push(broker, 1);
    }, AT_LEAST_ONCE);

exports["fleet cost: the sweeper helps recover another service's unindexed lease"] = scenario(
    async (world, broker) => {
        const options = { watcherCheckDelay: 100 };
        const lease =
            'imq:Work:worker:00000000-0000-8000-8000-000000000001:pid:1:host:gone:1000000000000';

        await startProcesses(world, 1, 'Other', options);
        await world.expect('the other service sweeps', () => world.count(broker, 'scan'));
        await startProcesses(world, 1, 'Work', options);
        const packet = JSON.stringify({ from: 'Other', id: 'id', message: world.message() });

        await broker.call('LPUSH', lease, packet);
    },
    { ...AT_LEAST_ONCE, settleTimeout: 20_000 },
);

exports['fleet cost: idle readers back off while a broker is full'] = scenario(
    async (world, broker) => {
        await startProcesses(world, 30, 'Work');
        await broker.call('CONFIG', 'SET', 'maxmemory', 1);
        const pops = () => world.count(broker, 'lmove');

        await world.expect('the readers switch to polling', pops);
        await world.expectBelow(
            'each reader slows to about one pop per second',
            () => rate(pops, 2),
            60,
        );
        await broker.call(
            'EVAL',
            'redis.call("DEL", "none"); redis.call("LPUSH", "imq:Work", ARGV[1])',
            0,
            JSON.stringify({ from: 'Other', id: 'id', message: world.message() }),
        );
    },
    AT_LEAST_ONCE,
);

for (const [mode, settings] of [
    ['', { brokers: 1 }],
    [', with atLeastOnce', AT_LEAST_ONCE],
]) {
    exports[`fleet cost: a scheduled job doesn't wake every sender and reader${mode}`] = scenario(
        async (world, broker) => {
            const senders = await startProcesses(world, 20, 'Sender');

            await startProcesses(world, 20, 'Work');
            const countRuns = await countDueScripts(broker);

            await Promise.all(times(100, job => world.send(senders[job % 20], 1000 + 30 * job)));
            await world.expect('all jobs arrive', () => world.lost === 0);
            const runs = await countRuns();

            world.checkAbove('the script runs', runs, 0);
            world.checkBelow('the script runs fewer than 4 times per job', runs, 4 * world.sent);
        },
        settings,
    );
}

exports["fleet cost: other processes don't download a large scheduled job"] = scenario(
    async (world, broker) => {
        const [large, ...others] = await startProcesses(world, 20, 'Sender');

        await startProcesses(world, 20, 'Work');
        await large.send('Work', { ...world.message(), padding: 'x'.repeat(5_000_000) }, 3000);
        await Promise.all(others.map(sender => world.send(sender, 4000)));
        let bytes = 0;

        // Stop counting when it's due. From then on, a reader whose event loop is busy rightly
        // hands it back for another to download, and these readers all share one loop.
        await world.expect('the large job comes due', async () => {
            const total = await readInfo(broker, 'total_net_output_bytes');
            const hasMoved = (await world.count(broker, 'lpush')) > 0;

            bytes = hasMoved ? bytes : total;
            return hasMoved;
        });
        // The sender reads its own job back, to check that the broker still has it.
        world.checkBelow('the broker sends less than 30 MB', bytes / 1e6, 30);
        await world.expect('all jobs arrive', () => world.lost === 0, 30_000);
    },
    AT_LEAST_ONCE,
);

exports["fleet cost: an exited sender's scheduled jobs run on time alongside a live sender's"] =
    scenario(
        async (world, broker) => {
            const [sender] = await startProcesses(world, 1, 'Sender');
            const [worker] = await startProcesses(world, 1, 'Work');
            const firstAt = Date.now() + 2500;
            const delays = [];

            worker.on('message', ({ dueAt }) => dueAt && delays.push(Date.now() - dueAt));
            for (let job = 0; job < 20; job += 1) {
                const dueAt = firstAt + 400 * job;
                const packet = {
                    from: 'Exited',
                    id: `id-${job}`,
                    message: { ...world.message(), dueAt },
                };

                await broker.call('ZADD', 'imq:Work:delayed', dueAt, JSON.stringify(packet));
                await world.send(sender, dueAt - 100 - Date.now());
            }
            await world.expect('all jobs arrive', () => world.lost === 0, 20_000);
            const median = delays.sort((a, b) => a - b)[10];

            world.checkBelow('the median job is less than 150 ms late', median, 150);
        },
        { brokers: 1 },
    );
