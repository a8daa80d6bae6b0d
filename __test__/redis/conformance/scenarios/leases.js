'use strict';

// `safeDelivery` with real processes and a real Redis. The simulation in crates/transport has the timing of faults.

const { once } = require('node:events');
const { Redis } = require('ioredis');

/** With this lifetime, which is the default of newer cores, no lease expires during a scenario. */
const SAFE = { safeDelivery: true, safeDeliveryTtl: 300_000 };

const scenario = (run, more) => ({ control: false, run, ...more });
const times = (count, action) => Array.from({ length: count }, action);
const keys = async (world, pattern) =>
    (await Promise.all(world.fleet.brokers.map(broker => broker.call('KEYS', pattern)))).flat();

/** The commands of the ACL that @imqueue publishes for core. */
const CORE_ACL =
    `lpush brpop blmove lmove llen del exists set setnx zadd zrangebyscore zremrangebyscore evalsha eval
    script|exists script|load publish subscribe unsubscribe psubscribe scan client|setname client|list config|get info quit`
        .split(/\s+/)
        .map(command => `+${command}`);

const leases = world => keys(world, '*:worker:*');
const crashCounts = world => keys(world, '*:crashes:*');

/** A condition for `world.expect`, which first makes each retry due. A backoff can take 80 s. */
const withoutBackoff = (world, condition) => async () => {
    const makeDue = `for _, packet in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1)) do redis.call('ZADD', KEYS[1], 1, packet) end`;

    await Promise.all(
        world.fleet.brokers.map(broker => broker.call('EVAL', makeDue, 1, 'imq:Work:delayed')),
    );
    return condition();
};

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
            (await keys(world, '*')).every(key => key.includes(':crashes:')),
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
            !/NOPERM|refuses/.test(world.warnings),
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
    { manager: { redeliver: true } },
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

const CRASHES = {
    'process.exit(1)': 'process.exit(1);',
    'an exception, whose listener shuts down in order': `
        process.on('uncaughtException', () => queue.destroy().then(() => process.exit(1)));
        setImmediate(() => { throw new Error('poison'); });`,
};

for (const [crash, source] of Object.entries(CRASHES)) {
    exports[`dead letters: a message ends each of its consumers by ${crash}`] = scenario(
        async (world, broker) => {
            const packet = JSON.stringify({
                from: 'Other',
                id: 'poison',
                message: { isPoison: true },
            });
            const worker = `queue.on('message', message => message.isPoison ? new Promise(() => { ${source} }) : process.send(message));
            await queue.start();`;
            let crashes = 0;
            let child;
            const start = () => {
                child = world.process(worker, { name: 'Work', options: SAFE });
                child.on('message', world.receive).once('exit', () => ++crashes < 8 && start());
            };

            await broker.call('LPUSH', 'imq:Work', packet);
            start();
            await world.expect(
                'a dead letter',
                withoutBackoff(world, () => broker.call('EXISTS', 'imq:Work:dead-letters')),
                30_000,
            );
            await world.push(broker, 20);
            await world.expect('the next worker lives', () => world.lost === 0);
            child.removeAllListeners('exit');
            world.check(`five crashes, not ${crashes}`, crashes === 5);
            world.check(
                'the packet is unchanged',
                String(await broker.call('LRANGE', 'imq:Work:dead-letters', 0, -1)) === packet,
            );
            world.check('its count is gone', (await crashCounts(world)).length === 0);
        },
        { brokers: 1 },
    );
}

exports['dead letters: a packet that cannot be decoded is kept, and its list can be read'] =
    scenario(
        async (world, broker) => {
            await world.queue(SAFE);
            await broker.call('LPUSH', 'imq:Work', 'no packet');
            await world.expect(
                'a dead letter',
                async () =>
                    String(await broker.call('LRANGE', 'imq:Work:dead-letters', 0, -1)) ===
                    'no packet',
            );
            await world.expect('a line', () =>
                /1 packet of imq:Work that cannot be decoded/.test(world.warnings),
            );
            world.check('a count', world.manager.stats().queues.Work.deadLetters === 1);

            await broker.call(
                'LSET',
                'imq:Work:dead-letters',
                0,
                JSON.stringify({ id: 'a', message: world.message() }),
            );
            await world.queue({ name: 'Work:dead-letters', ...SAFE });
        },
        { brokers: 1 },
    );

const ORDERLY_ENDS = {
    SIGTERM: `process.kill(process.pid, 'SIGTERM');`,
    'process.exit(0)': 'process.exit(0);',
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
                    String(await keys(world, '*')) === 'imq:Work',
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

for (const safeDelivery of [false, true]) {
    exports[
        `an event loop hangs in a batch, and the rest goes to another worker, safeDelivery ${safeDelivery}`
    ] = scenario(
        async (world, broker) => {
            await world.push(broker, 1000);
            // As in rpc, the work begins in a microtask.
            const child = world.process(
                `queue.on('message', async ({ number }) => {
                    await 0;
                    require('node:fs').writeSync(1, number + ' ');
                    if (number === 300) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
                });
                await queue.start();`,
                { name: 'Work', options: { safeDelivery } },
            );
            let output = '';

            child.stdout.on('data', text => (output += text));
            await world.expect('it hangs', () => output.endsWith(' 300 '));
            output
                .trim()
                .split(' ')
                .forEach(number => world.receive({ number: Number(number) }));
            await world.queue({ safeDelivery });
            await world.expect('all others are handled within 5 s', () => world.lost === 0, 5000);
        },
        { brokers: 1 },
    );
}

exports['handlerTimeout: a handler that hangs loses its slot and its lease'] = scenario(
    async (world, broker) => {
        const queue = world.createQueue('Work', SAFE).removeAllListeners('message');
        const stats = () => world.manager.stats().queues.Work;
        let replyLate;

        queue.on('message', (message, to) =>
            replyLate
                ? world.receive(message)
                : new Promise(
                      end => (replyLate = () => end(queue.send('Caller-0:client', { to }))),
                  ),
        );
        await world.push(broker, 3);
        await queue.start();
        await world.expect(
            'stats() shows it',
            () => stats().running === 1 && stats().oldestRunningMs > 300,
        );
        world.check('the others wait for the slot', world.lost === 3);
        await world.expect('it runs again, and so do the others', () => world.lost === 0);
        await world.expect('no lease stays', async () => (await leases(world)).length === 0);
        world.check(
            `the counts: ${JSON.stringify(stats())}`,
            stats().timeouts === 1 && stats().retries === 1 && stats().running === 0,
        );
        world.check(
            'a line',
            /1 handler of imq:Work ran longer than "handlerTimeout" \(1500 ms\)/.test(
                world.warnings,
            ),
        );
        replyLate();
        await world.expect('its late reply is sent', () =>
            broker.call('LLEN', 'imq:Caller-0:client'),
        );
        await world.destroy(queue);
        world.check('the counts outlive the queue', stats().timeouts === 1);
    },
    { brokers: 1, manager: { concurrency: 1, handlerTimeout: 1500 } },
);

exports['handlerTimeout: it frees slots without safeDelivery too'] = scenario(
    async (world, broker) => {
        const queue = await world.queue();

        queue.on('message', () => new Promise(() => {}));
        await world.push(broker, 6);
        await world.expect('all time out', () => world.manager.stats().queues.Work.timeouts === 6);
    },
    { brokers: 1, manager: { concurrency: 2, handlerTimeout: 200 } },
);

for (const name of ['client', 'mail:client']) {
    exports[`a queue named ${name} is no reply queue`] = scenario(
        async (world, broker) => {
            const queue = await world.queue({ name, ...SAFE });
            const ends = [];

            queue.on('message', () => new Promise(end => ends.push(end)));
            times(3, () => queue.send(name, world.message()));
            await world.expect(
                'its concurrency is limited',
                async () => ends.length === 2 && (await broker.call('LLEN', `imq:${name}`)) === 1,
            );
            world.check(
                'it has a heartbeat',
                await broker.call('EXISTS', `imq:${name}:lease-heartbeats`),
            );
            ends.shift()();
            await world.expect('the third runs', () => ends.length === 2);
            ends.forEach(end => end());

            await broker.kill();
            await world.expect('no broker', () => !world.manager.isReady);
            const error = await queue.send(name, {}).catch(reason => reason);

            world.check('its send() rejects', error.code === 'ERR_NO_BROKER');
        },
        { brokers: 1, manager: { concurrency: 2, routing: { sendTimeout: 300 } } },
    );
}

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
        world.check('no key is left', (await admin.dbsize()) === 0);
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
        world.check('no key is left', (await keys(world, '*')).length === 0);
    },
    { brokers: 1 },
);

exports[
    'dead letters: a call whose reply always fails becomes one, and can run again from another broker'
] = scenario(
    async (world, broker, other) => {
        const worker = world.createQueue('Work', SAFE).removeAllListeners();
        let tries = 0;

        await Promise.all([broker, other].map(one => one.call('SET', 'imq:Broken-0:client', '')));
        await worker
            .on('message', (_, to) => ++tries && worker.send('Broken-0:client', { to }))
            .start();
        await world.push(broker, 1);
        await world.expect(
            'a dead letter',
            withoutBackoff(world, () => broker.call('EXISTS', 'imq:Work:dead-letters')),
        );
        world.check(`five tries, not ${tries}`, tries === 5);
        worker.removeAllListeners().on('message', world.receive);
        await other.call('LPUSH', 'imq:Work', await broker.call('RPOP', 'imq:Work:dead-letters'));
    },
    { manager: { redeliver: true } },
);
