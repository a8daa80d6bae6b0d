'use strict';

// `safeDelivery`: consumers die, freeze and block, and messages kill them.

const { randomUUID } = require('node:crypto');
const { EventEmitter, once } = require('node:events');

const { sleep } = require('../../../workload/wait.js');

/** With this lifetime, which is the default of newer cores, no lease expires during a scenario. */
const SAFE = { safeDelivery: true, safeDeliveryTtl: 300_000 };

const scenario = (run, more) => ({ control: false, run, ...more });
const times = (count, action) => Array.from({ length: count }, action);
const keys = async (world, pattern) =>
    (await Promise.all(world.fleet.brokers.map(broker => broker.call('KEYS', pattern)))).flat();

/** The packet of a message whose consumer has died twice. */
const suspect = message => `${JSON.stringify({ from: 'Other', id: randomUUID(), message })}  `;

/** A worker that takes these messages, and never ends one. */
async function stuckWorker(world, { count = 20, name = 'Work', options = SAFE, send } = {}) {
    const child = world.process(
        `let count = 0;
        queue.on('message', () => new Promise(() => ++count === ${count} && process.send('has all')));
        await queue.start();`,
        { name, options },
    );
    const sender = await world.queue({ name: 'Sender', ...send });

    times(count, () => sender.send(name, world.message()));
    await once(child, 'message');
    return child;
}

for (const [how, { name, send, signal = 'SIGKILL', prepare }] of Object.entries({
    'is killed': {},
    freezes: { signal: 'SIGSTOP' },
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
        child.kill(signal);
        await world.expect('all are handled within 10 s', () => world.lost === 0);
        for (const broker of brokers) {
            await world.expect(
                'it is unlisted',
                async () => (await broker.call('HLEN', `imq:${queue.name}:consumers`)) === 1,
            );
        }
        await world.destroy(queue);
        await world.expect('no key is left', async () => (await keys(world, '*')).length === 0);
    });
}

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

exports['leases: a worker blocks its event loop for longer than a lease lasts'] = scenario(
    async world => {
        const options = { safeDelivery: true, safeDeliveryTtl: 1000, watcherCheckDelay: 200 };
        const child = world.process(
            `queue.on('message', async message => {
                require('node:fs').writeSync(1, 'started');
                await 0;
                Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 12_000);
                process.send(message);
            });
            await queue.start();`,
            { name: 'Work', options },
        );

        await world.send(await world.queue({ name: 'Sender' }));
        await once(child.stdout, 'data');
        await world.queue(options);
        world.receive((await once(child, 'message'))[0]);
        await world.expect(
            'its lease ends',
            async () => (await keys(world, '*:worker:*')).length === 0,
        );
    },
);

exports['leases: a worker is killed before its reply is confirmed'] = scenario(
    async world => {
        const { broker, proxy } = await world.remoteBroker();
        const child = world.process(
            `queue.on('message', async (_, to) => {
                await queue.send('Caller:client', { to });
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
            worker.send('Caller:client', { text: 'x'.repeat(10_000_000), to }),
        );
        await world.push(broker, 1);
        await world.expect('it is handled', () => world.lost === 0);
        await world.queue({ ...options, clusterManagers: [world.createManager()] });
        await world.expect(
            'the reply arrives',
            () => broker.call('LLEN', 'imq:Caller:client'),
            20_000,
        );
        await world.expect(
            'its lease ends',
            async () => (await keys(world, '*:worker:*')).length === 0,
        );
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
        await worker.on('message', (_, to) => worker.send('Dead:client', { to })).start();
        await world.expect(
            'all end',
            async () => !world.lost && !(await keys(world, '*:worker:*')).length,
        );
        world.check(
            'few replies are forced in',
            (await broker.call('LLEN', 'imq:Dead:client')) < 100,
        );
        await broker.call('CONFIG', 'SET', 'maxmemory', 0);
        await world.expect(
            'the rest follows',
            async () => (await broker.call('LLEN', 'imq:Dead:client')) === 300,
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

exports['dead letters: a message kills each consumer, beside innocent ones in two queues'] =
    scenario(async (world, broker) => {
        const packet = JSON.stringify({ from: 'Other', id: 'poison', message: { isPoison: true } });
        const sender = await world.queue({ name: 'Sender' });
        const worker = `const { setTimeout: sleep } = require('node:timers/promises');
            const mail = new core.ClusteredRedisQueue('Mail', queue.options);
            const handle = async message => {
                await sleep(message.isPoison ? 100 : 300);
                message.isPoison ? process.kill(process.pid, 'SIGKILL') : process.send(message);
            };
            await Promise.all([queue, mail].map(one => one.on('message', handle).start()));`;
        const isBuried = () => broker.call('EXISTS', 'imq:Work:dead-letters');
        let [child, deaths] = [undefined, 0];
        const start = () => {
            child = world.process(worker, {
                name: 'Work',
                options: { ...SAFE, watcherCheckDelay: 100 },
            });
            child.on('message', world.receive).once('exit', () => ++deaths < 8 && start());
        };

        await broker.call('LPUSH', 'imq:Work', packet);
        times(12, (_, index) => sender.send(index % 2 ? 'Work' : 'Mail', world.message()));
        start();
        await world.expect(
            'it is buried',
            async () => world.lost === 0 && (await isBuried()),
            80_000,
        );
        child.removeAllListeners('exit');
        world.check(`five tries, not ${deaths}`, deaths === 5);
        world.check(
            'it alone',
            String(await keys(world, '*:dead-letters')) === 'imq:Work:dead-letters',
        );
        world.check(
            'as it was',
            String(await broker.call('LRANGE', 'imq:Work:dead-letters', 0, -1)).trim() === packet,
        );
        // An innocent message can end just before a death, while its lease is still there.
        world.allowedDuplicates = 6;
    });

exports['dead letters: a message that has come back twice runs alone'] = scenario(
    async (world, ...brokers) => {
        const queue = await world.queue(SAFE);
        const running = new Set();

        queue.on('message', async message => {
            running.add(message);
            world.check('alone', running.size === 1 || ![...running].some(one => one.isSuspect));
            await sleep(50);
            running.delete(message);
        });
        world.traffic(() => world.send(queue));
        for (const broker of [...brokers, ...brokers]) {
            await world.flow(10);
            const packet = () => suspect({ ...world.message(), isSuspect: true });

            await broker.call('RPUSH', 'imq:Work', ...times(3, packet));
        }
        await world.settle(3000);
        await world.expect('all end', () => running.size === 0);
    },
);

exports['dead letters: a message that runs alone waits for another queue of its process'] =
    scenario(
        async (world, broker) => {
            const [front, back] = ['Front', 'Back'].map(name => world.createQueue(name, SAFE));
            const answers = new EventEmitter();

            await broker.call(
                'LPUSH',
                'imq:Front',
                suspect(world.message()),
                suspect(world.message()),
            );
            front.on('message', async ({ number }) => {
                await broker.call('RPUSH', 'imq:Back', suspect(world.message()));
                await front.send('Back', { ...world.message(), question: number });
                await once(answers, `answer ${number}`);
            });
            back.on('message', ({ question }) => answers.emit(`answer ${question}`));
            await Promise.all([front.start(), back.start()]);
            await world.expect('all are handled', () => world.sent === 6 && world.lost === 0);
        },
        { brokers: 1 },
    );

exports['dead letters: another queue starts nothing beside a message that runs alone'] = scenario(
    async (world, broker) => {
        const report = await world.queue({ name: 'Report', ...SAFE });

        await world.queue();
        report.on('message', async () => {
            await world.push(broker, 1);
            await sleep(1500);
            world.check('it waits', world.lost === 1);
        });
        await broker.call('LPUSH', 'imq:Report', suspect(world.message()));
        await world.expect('both are handled', () => world.sent === 2 && world.lost === 0);
    },
    { brokers: 1 },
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
        const beats = async () =>
            Math.min(...(await broker.call('HVALS', `imq:${names[0]}:consumers`)));

        await world.expect(
            'time passes',
            async () => (await beats()) > 16 || world.duplicated,
            20_000,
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
    'dead letters: a call whose reply always fails is buried, and runs again from another broker'
] = scenario(
    async (world, broker, other) => {
        const worker = world.createQueue('Work', SAFE).removeAllListeners();
        let tries = 0;

        await Promise.all([broker, other].map(one => one.call('SET', 'imq:Broken:client', '')));
        await worker
            .on('message', (_, to) => ++tries && worker.send('Broken:client', { to }))
            .start();
        await world.push(broker, 1);
        await world.expect('it is buried', () => broker.call('EXISTS', 'imq:Work:dead-letters'));
        world.check(`five tries, not ${tries}`, tries === 5);
        worker.removeAllListeners().on('message', world.receive);
        await other.call(
            'LPUSH',
            'imq:Work',
            (await broker.call('RPOP', 'imq:Work:dead-letters')).trim(),
        );
    },
    { manager: { redeliver: true } },
);
