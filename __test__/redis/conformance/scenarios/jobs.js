'use strict';

// Jobs and scheduled jobs with `atLeastOnce`, on brokers that restart, stall or fill up.

const { spawn } = require('node:child_process');
const { once } = require('node:events');

const { times } = require('../../../../harness/helpers.js');
const { directory } = require('../../../../harness/imqueue.js');
const { readInfo } = require('../../../../harness/info.js');
const { sleep } = require('../../../../harness/wait.js');
const { leases, onAll, scenario, scheduled, setMaxMemory } = require('./helpers.js');

const AT_LEAST_ONCE = { manager: { atLeastOnce: true } };
const PERSISTENT = { ...AT_LEAST_ONCE, args: ['--appendonly', 'yes'] };
const HOUR_MS = 3_600_000;

/** Counts each stored job as received, so that a lost or duplicated one fails the scenario. */
async function countScheduled(world) {
    (await scheduled(world)).forEach(packet => world.receive(JSON.parse(packet).message));
}

async function restart(world, broker) {
    await broker.stop();
    await broker.start();
    await world.connected([broker], ':writer');
}

/** Restarts each broker, and waits until the fleet has `count` scheduled jobs again. */
async function restartInTurn(world, brokers, count) {
    for (const broker of brokers) {
        await restart(world, broker);
        await world.expectAtLeast(
            'all jobs are stored',
            async () => (await scheduled(world)).length,
            count,
        );
    }
}

for (const [data, settings] of Object.entries({
    'with their data': PERSISTENT,
    empty: AT_LEAST_ONCE,
})) {
    exports[`jobs: all 100 scheduled jobs exist exactly once after both brokers restart ${data}`] =
        scenario(async (world, ...brokers) => {
            const sender = await world.queue({ name: 'Sender' });

            await Promise.all(times(100, () => world.send(sender, HOUR_MS)));
            await world.manager.flush();
            await restartInTurn(world, brokers, 100);
            // Redis lists a connection before its handshake ends. A sender that's destroyed by then
            // can't search that broker, and writes its jobs elsewhere.
            await world.expect('the sender has reconnected', () =>
                brokers.every(
                    ({ address }) => world.manager.stats().brokers[address]?.state === 'ready',
                ),
            );
            await world.destroy(sender);
            await countScheduled(world);
        }, settings);
}

exports["jobs: a clean restart doesn't repeat scheduled calls"] = scenario(
    async (world, ...brokers) => {
        const client = await world.client();

        await world.service();
        const calls = times(20, () => world.call(client, 10_000));

        await world.expectEqual(
            'all calls are stored',
            async () => (await scheduled(world, 'Calculator')).length,
            20,
        );
        for (const broker of brokers) {
            await restart(world, broker);
        }
        await Promise.all(calls);
        world.checkEqual('nothing is redelivered', world.manager.stats().outbox.redelivered, 0);
    },
    PERSISTENT,
);

for (const exit of ['process.exit()', 'queue.destroy()', "process.kill(process.pid, 'SIGTERM')"]) {
    exports[`jobs: a sender restores a dead broker's scheduled jobs on ${exit}`] = scenario(
        async (world, broker) => {
            const child = world.process(
                `await queue.start();
            await manager.ready();
            for (const one of messages) await queue.send('Work', one, ${HOUR_MS});
            await manager.flush();
            manager.once('remove', () => mustFinish(${exit}));
            process.send('scheduled');`,
                { ...AT_LEAST_ONCE, messages: times(100, () => world.message()) },
            );

            await once(child, 'message');
            const [, [code]] = await Promise.all([broker.kill(), once(child, 'exit')]);

            world.checkEqual('the process exits cleanly', code, 0);
            await broker.start();
            await countScheduled(world);
        },
    );
}

for (const flushes of [false, true]) {
    exports[
        `jobs: handlers that forward jobs${flushes ? ' and await flush()' : ''} finish while all brokers are full`
    ] = scenario(
        async (world, broker) => {
            const worker = world.createQueue().removeAllListeners('message');
            const errors = [];
            let handled = 0;

            await world.queue({ name: 'Next' });
            await world.push(broker, 200);
            await setMaxMemory(world, 1);
            worker.on('message', async job => {
                await worker.send('Next', job);
                await (flushes &&
                    world.manager.flush().catch(error => errors.push(error.errors[0].code)));
                handled += 1;
            });
            await worker.start();
            await world.expectEqual('every handler finishes', () => handled, 200);
            await world.expect('jobsBlocked is logged', () => /jobsBlocked/.test(world.warnings));
            world.checkEqual(
                'every flush() rejects',
                errors.filter(code => code === 'ERR_OUTCOME_UNKNOWN').length,
                flushes ? 200 : 0,
            );
            await setMaxMemory(world, 0);
            await world.expect('all jobs arrive', () => world.lost === 0);
            await world.manager.flush();
        },
        { manager: { atLeastOnce: true, concurrency: 10 } },
    );
}

exports['jobs: a producer that floods full brokers gets an error, but loses no accepted jobs'] =
    scenario(async world => {
        // Sending or reading this many jobs one at a time takes minutes on a busy machine.
        const queue = await world.queue({ readBatchSize: 100 });
        let error;
        const send = job =>
            queue.send('Work', job).catch(reason => {
                error = reason;
                world.receive(job);
            });

        await setMaxMemory(world, 1);
        while (!error && world.sent < 500_000) {
            await Promise.all(times(100, () => send(world.message())));
        }
        world.checkEqual('send() eventually rejects', error?.code, 'ERR_NO_BROKER');
        world.checkAbove('many jobs are accepted first', world.sent, 30_000);
        await setMaxMemory(world, 0);
    }, AT_LEAST_ONCE);

for (const clearer of ['their sender', 'another process']) {
    exports[
        `jobs: scheduled jobs that ${clearer} clears stay deleted, and later ones are restored`
    ] = scenario(async (world, ...brokers) => {
        const sender = world.createQueue().removeAllListeners('message');
        const copies = () => world.manager.stats().outbox.messages;

        await sender.start();
        await world.manager.ready();
        await Promise.all(times(100, job => sender.send('Work', {}, HOUR_MS + 100 * job)));
        await world.manager.flush();
        await (clearer === 'their sender'
            ? sender.clear()
            : onAll(world, 'DEL', 'imq:Work:delayed'));
        if (clearer === 'their sender') {
            world.checkEqual('clear() drops the copies immediately', copies(), 0);
        }
        // Schedule a replacement batch for roughly the same times.
        await Promise.all(times(100, job => world.send(sender, HOUR_MS + 100 * job)));
        await world.manager.flush();
        await world.expectEqual('only the new copies are left', copies, 100, 3000);
        await restartInTurn(world, brokers, 100);
        await world.destroy(sender);
        await countScheduled(world);
    }, AT_LEAST_ONCE);
}

exports['jobs: clear() also drops jobs that are waiting for a full broker'] = scenario(
    async world => {
        const queue = await world.queue();

        await setMaxMemory(world, 1);
        await Promise.all(times(100, () => queue.send('Work', {})));
        await world.expect('jobsBlocked is logged', () => /jobsBlocked/.test(world.warnings));
        await queue.clear();
        await setMaxMemory(world, 0);
        await world.send(queue);
        await world.destroy(queue.removeAllListeners('message'));
        (await onAll(world, 'LRANGE', 'imq:Work', 0, -1))
            .flat()
            .forEach(packet => world.receive(JSON.parse(packet).message));
    },
    AT_LEAST_ONCE,
);

/** Starts job-process.js, and collects its runs and errors. */
async function startJobProcess(world, ...args) {
    const brokers = world.fleet.brokers.map(({ host, port }) => `${host}:${port}`);
    const preload = require.resolve('../../../../lib/register/index.js');
    // Without a main script, the preload looks for core in the working directory.
    const source = `require(${JSON.stringify(require.resolve('../job-process.js'))})`;
    const child = spawn(process.execPath, ['--require', preload, '--eval', source, ...args], {
        cwd: directory,
        env: {
            ...process.env,
            DISABLE_CLUSTER_MANAGER: '1',
            IMQ_AT_LEAST_ONCE: '1',
            REDIS_CLUSTER: brokers.join(),
        },
        stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    });
    const result = { child, errors: [], runs: 0 };

    world.defer(() => child.kill('SIGKILL'));
    child.on('message', ({ error, isDone, job }) => {
        result.errors.push(...(error ? [error] : []));
        result.runs += Number(Boolean(job));
        return isDone && world.receive(job);
    });
    await once(child, 'message');
    return result;
}

/** Pushes `count` jobs, and waits until the brokers have them. */
async function pushJobs(world, count, padding) {
    const { child } = await startJobProcess(world, 'publisher');
    const stored = async () => (await onAll(world, 'LLEN', 'imq-job:Work')).reduce((a, b) => a + b);

    times(count, () => child.send({ ...world.message(), padding }));
    await world.expectEqual('the jobs are stored', stored, count);
    child.kill('SIGKILL');
}

exports['@imqueue/job: jobs that are pushed while all brokers are full wait for room'] = scenario(
    async world => {
        const publisher = await startJobProcess(world, 'publisher');

        await startJobProcess(world, 'worker');
        await setMaxMemory(world, 1);
        times(100, () => publisher.child.send(world.message()));
        await sleep(5000);
        await setMaxMemory(world, 0);
        await world.expectEqual('every job finishes', () => world.lost, 0);
        world.checkEqual('no error is logged', publisher.errors, []);
    },
);

exports['@imqueue/job: a publisher logs the jobs that its full outbox refuses, and keeps running'] =
    scenario(async world => {
        const { child, errors } = await startJobProcess(world, 'publisher');
        const padding = 'x'.repeat(95_000);
        // The preload's outbox has the default size, which holds 667 of these jobs.
        const [kept, refused] = [667, 33];

        await setMaxMemory(world, 1);
        times(kept, () => child.send({ ...world.message(), padding }));
        times(refused, () => child.send({ padding }));
        await world.expectEqual(
            'push() logs each refused job',
            () => errors.filter(line => !line.includes('[sendFailed]')).length,
            refused,
            30_000,
        );
        await setMaxMemory(world, 0);
        await startJobProcess(world, 'worker');
        await world.expectEqual('the other jobs finish', () => world.lost, 0, 60_000);
        world.checkEqual('the publisher is still running', child.exitCode, null);
    });

exports['@imqueue/job: a waiting job reaches its error handler if the publisher shuts down'] =
    scenario(async world => {
        const { child, errors } = await startJobProcess(world, 'publisher');

        await setMaxMemory(world, 1);
        child.send({});
        await world.expectMatch(
            'the job is refused',
            () => onAll(world, 'INFO', 'errorstats'),
            'OOM',
        );
        child.kill('SIGTERM');
        await once(child, 'close');
        const isFromHandler = line => !line.includes('[sendFailed]');

        world.checkEqual('the handler is called once', errors.filter(isFromHandler).length, 1);
        world.receive(world.message());
    });

for (const [name, count, padding, delay] of [
    ['an immediate retry', 100, '', 0],
    ['a later retry', 100, '', 500],
    ['a retry of several MB', 4, 'x'.repeat(3_000_000), 500],
]) {
    exports[`@imqueue/job: ${name} runs while all brokers are full`] = scenario(async world => {
        await pushJobs(world, count, padding);
        await setMaxMemory(world, 1);
        const worker = await startJobProcess(world, 'worker', delay);

        await world.expectEqual('every job finishes', () => world.lost, 0);
        world.checkEqual('each runs twice', worker.runs, 2 * count);
        world.checkEqual('no error is logged', worker.errors, []);
    });
}

exports["@imqueue/job: a retry isn't lost if its worker dies while all brokers are full"] =
    scenario(async world => {
        await pushJobs(world, 100);
        await setMaxMemory(world, 1);
        const worker = await startJobProcess(world, 'worker', 5000);

        await world.expectEqual('every job asks for a retry', () => worker.runs, 100);
        await world.expectEqual('their leases end', () => leases(world), []);
        worker.child.kill('SIGKILL');
        await startJobProcess(world, 'worker');
        await world.expectEqual('every job finishes', () => world.lost, 0, 15_000);
    });

exports["jobs: a 2 s stall doesn't repeat any of 3,000 waiting jobs"] = scenario(
    async (world, broker) => {
        const sender = await world.queue({ name: 'Sender' });
        const worker = `await queue.on('message', async job => {
                await new Promise(resolve => setTimeout(resolve, 50));
                process.send(job);
            }).start();`;
        const manager = { atLeastOnce: true, concurrency: 10 };

        await Promise.all(times(3000, () => world.send(sender)));
        await world.manager.flush();
        times(3, () => world.process(worker, { manager, name: 'Work' })).forEach(child =>
            child.on('message', world.receive),
        );
        await world.expectBelow('the workers start', () => world.lost, 2900);
        broker.freeze();
        await sleep(2000);
        broker.resume();
        await world.expectEqual('every job finishes', () => world.lost, 0, 30_000);
        world.checkEqual('nothing is redelivered', world.manager.stats().outbox.redelivered, 0);
    },
    { ...AT_LEAST_ONCE, brokers: 3 },
);

const REJECTIONS = {
    BUSY: async broker => {
        await broker.call('CONFIG', 'SET', 'lua-time-limit', 100);
        await broker.call(
            'EVAL',
            `local start = redis.call('TIME')[1]
            repeat until redis.call('TIME')[1] - start >= 4`,
            0,
        );
    },
    NOREPLICAS: async broker => {
        await broker.call('CONFIG', 'SET', 'min-replicas-to-write', 1);
        await sleep(3000);
        await broker.call('CONFIG', 'SET', 'min-replicas-to-write', 0);
    },
};

for (const [code, rejectWrites] of Object.entries(REJECTIONS)) {
    exports[`jobs: none are lost while the only broker rejects writes with ${code}`] = scenario(
        async (world, broker) => {
            const queue = await world.queue();

            world.traffic(() => world.send(queue));
            await rejectWrites(broker);
            world.check(
                'jobsBlocked is logged with the cause',
                world.warnings.some(line => line.includes(code) && line.includes('jobsBlocked')),
            );
        },
        { ...AT_LEAST_ONCE, brokers: 1 },
    );
}

exports["jobs: a job too large for the broker fails once, and doesn't block small ones"] = scenario(
    async (world, broker) => {
        const queue = await world.queue();
        const received = () => readInfo(broker, 'total_net_input_bytes');

        await setMaxMemory(world, 8_000_000);
        await queue.send('Work', { padding: 'x'.repeat(10_000_000) });
        const error = await world.manager.flush().catch(reason => reason);

        world.checkEqual('flush() rejects', error?.errors[0].code, 'ERR_NO_BROKER');
        world.checkMatch('the failure is logged', world.warnings, /sendFailed/);
        world.traffic(() => world.send(queue));
        await world.flow(250);
        world.checkBelow('the job is only uploaded once', await received(), 15_000_000);
    },
    { ...AT_LEAST_ONCE, brokers: 1 },
);

exports["jobs: skipLateCalls doesn't skip calls made before the first broker came up"] = scenario(
    async (world, broker) => {
        await broker.stop();
        const client = await world.client({
            callTimeout: 2000,
            clusterManagers: [world.createManager()],
        });
        const calls = times(10, () => world.call(client));

        // Let the calls age past their timeout.
        await sleep(2500);
        await broker.start();
        await world.expectEqual(
            'all calls are stored',
            () => broker.call('LLEN', 'imq:Calculator'),
            10,
        );
        await world.service();
        await Promise.all(calls);
    },
    { brokers: 1, manager: { skipLateCalls: true } },
);
