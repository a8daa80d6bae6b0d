'use strict';

// Legitimate traffic that comes close to our limits, and background work that fails. The
// 100,000-message tests are in __test__/system/stress/backlog.release.spec.js.

const { randomUUID } = require('node:crypto');
const { setImmediate } = require('node:timers/promises');
const { setFlagsFromString } = require('node:v8');
const { runInNewContext } = require('node:vm');

const { times } = require('../../../../harness/helpers.js');
const { block, sleep } = require('../../../../harness/wait.js');
const { SAFE, leases, scenario } = require('./helpers.js');

const MB = 1_000_000;

const packetOf = message => JSON.stringify({ from: 'Other', id: randomUUID(), message });
const hasLogged = (world, code) => world.warnings.some(line => line.includes(code));

exports['backlogs: four queues reading large messages over a slow link keep their connections'] = {
    brokers: 0,
    async run(world) {
        const { broker, proxy } = await world.remoteBroker();
        const names = ['A', 'B', 'C', 'D'];

        await Promise.all(names.map(name => world.queue({ brokers: [broker], name })));
        const readers = async () => String((await world.connections(broker, ':reader:')).sort());
        const before = await readers();

        // Each message takes 6 s to download, longer than a reader would wait on a silent
        // connection.
        proxy.downlink = 0.5 * MB;
        for (const name of names) {
            const packet = packetOf({ ...world.message(), text: 'x'.repeat(3 * MB) });

            await broker.call('LPUSH', `imq:${name}`, packet);
        }
        await world.expect('all messages arrive', () => world.lost === 0, 30_000);
        world.checkEqual('no reader is replaced', await readers(), before);
    },
};

exports['backlogs: a client frees timed-out calls while its service is down'] = scenario(
    async world => {
        const client = await world.client({ callTimeout: 300 });
        const text = 'x'.repeat(100_000);
        const outboxBytes = () => world.manager.stats().outbox.bytes;
        /** Makes 30 MB of calls, which fit in the outbox, and resolves with the RSS in MB. */
        const round = async () => {
            for (let count = 0; count < 300; count += 1) {
                client.double(text).catch(() => {});
                await sleep(1);
            }
            await world.expectEqual('the outbox empties', outboxBytes, 0);
            runInNewContext('gc')();
            return process.memoryUsage.rss() / MB;
        };

        setFlagsFromString('--expose-gc');
        await round();
        const before = await round();

        for (let count = 0; count < 5; count += 1) {
            await round();
        }
        const growth = Math.round((await round()) - before);

        world.checkBelow('180 MB of calls add less than 90 MB of memory', growth, 90);
        world.receive(world.message());
    },
    { brokers: 1, manager: { atLeastOnce: true } },
);

for (const [name, options] of Object.entries({ '': {}, ', with safeDelivery': SAFE })) {
    exports[
        `backlogs: a process that blocks for 1.2 s at a time still handles its messages${name}`
    ] = {
        brokers: 1,
        async run(world, broker) {
            await world.queue(options);
            await world.push(broker, 5);
            for (let slice = 0; slice < 20 && world.lost > 0; slice += 1) {
                block(1200);
                await setImmediate();
            }
            world.checkEqual('no message is left after 20 slices', world.lost, 0);
        },
    };
}

exports["backlogs: an array of 1.1 million zeros isn't mistaken for a compression bomb"] = {
    brokers: 1,
    async run(world) {
        const queue = await world.queue({ useGzip: true });

        await queue.send('Work', { ...world.message(), zeros: times(1_100_000, () => 0) });
        await world.expect('the message arrives', () => world.lost === 0);
    },
};

exports['backlogs: large leased messages are recovered one at a time'] = scenario(
    async (world, broker) => {
        for (let count = 0; count < 30; count += 1) {
            await broker.call(
                'LPUSH',
                'imq:Work',
                packetOf({ ...world.message(), text: 'x'.repeat(MB) }),
            );
        }
        const child = world.process(
            `await queue.on('message', () => new Promise(() => {})).start();`,
            {
                name: 'Work',
                options: SAFE,
            },
        );

        await world.expectEqual(
            'every message is leased',
            async () => (await leases(world)).length,
            30,
        );
        child.kill('SIGKILL');
        await broker.call('CONFIG', 'SET', 'slowlog-log-slower-than', 0);
        await broker.call('CONFIG', 'SET', 'slowlog-max-len', 10_000);
        await world.queue(SAFE);
        await world.expect('all messages arrive', () => world.lost === 0, 20_000);
        const log = await broker.call('SLOWLOG', 'GET', 10_000);
        const retries = log.filter(
            ([, , , args]) => args.includes('imq:Work:delayed') && /:lease-index:/.test(args[3]),
        );

        world.checkAtLeast('each message gets its own script call', retries.length, 30);
    },
    { brokers: 1 },
);

exports['backlogs: losing the connection during an unleased pop is logged'] = scenario(
    async (world, broker) => {
        await world.queue();
        // Valkey 9 only counts a reply toward the limit if it copies it. Redis has no such setting.
        await broker.call('CONFIG', 'SET', 'min-string-size-avoid-copy-reply', 0).catch(() => {});
        // Redis closes the connection instead of sending this message.
        await broker.call('CONFIG', 'SET', 'client-output-buffer-limit', 'normal 100kb 0 0');
        await broker.call('LPUSH', 'imq:Work', packetOf({ text: 'x'.repeat(MB) }));
        await world.expect('popUnanswered is logged', () => hasLogged(world, 'popUnanswered'));
        await world.push(broker, 1);
    },
    { brokers: 1 },
);

exports['backlogs: lease commands that keep failing are logged'] = scenario(
    async world => {
        const { broker, proxy } = await world.remoteBroker();

        await world.queue({ ...SAFE, brokers: [broker] });
        await world.expect(
            'leasesStalled is logged',
            () => (proxy.reset(':leases:'), hasLogged(world, 'leasesStalled')),
            20_000,
        );
        await world.push(broker, 1);
    },
    { brokers: 0 },
);
