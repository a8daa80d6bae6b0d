'use strict';

// How the commands find brokers, connect to them and poll them.

const { times } = require('../../../harness/helpers.js');
const { client, hang, simulate } = require('../../support/simulated-fleet/index.js');

const REPLICA = { replies: { LPUSHX: 'READONLY' } };
const states = ({ brokers }) => brokers.map(({ state }) => state);
const countConnections = fleet => fleet.brokers.map(({ connections }) => connections.length);

describe('discovery', () => {
    const slow = at => ({ heartbeat: { at, timeout: 10_000 } });

    it.each([
        ['brokers', 3300, { heartbeat: {} }],
        ['brokers --wait 8', 8000, { heartbeat: {} }],
        ['brokers --wait 8', 50, {}],
        ['brokers', 12_300, slow(500), slow(9900)],
        ['brokers', 19_300, slow(9000), slow(18_900)],
        ['brokers --port 9', 18_300, {}, slow(8000), slow(9000)],
        ['brokers', 15_000],
        ['brokers --brokers dns+pool:1', 5000],
    ])('"%s" finds every broker in %i ms', async (line, ms, ...brokers) => {
        const fleet = await simulate(...brokers);

        expect(await fleet.json(line)).toMatchObject({
            brokers: brokers.map(() => ({ isUsable: true })),
            exit: brokers.length > 0 ? 0 : 1,
        });
        expect(fleet.clock.now).toBe(ms);
    });

    it.each([
        ['--expect 1 --wait 8', 3300],
        ['--expect 2', 16_000],
    ])('"doctor %s" stops polling after %i ms', async (args, ms) => {
        const fleet = await simulate({ heartbeat: {}, replies: { PUBLISH: hang } });

        await fleet.run(`doctor ${args}`);
        expect(fleet.brokers[0].calls('LPUSHX').at(-1).at).toBe(ms);
    });

    it.each([
        ['brokers', {}, ['listed']],
        ['brokers --port 63000', {}, ['listed', 'up']],
        ['brokers', { DISABLE_CLUSTER_MANAGER: 'off' }, ['up', 'up']],
    ])('"%s" with REDIS_CLUSTER and %j shows %j', async (line, env, expected) => {
        const fleet = await simulate({ heartbeat: {}, isListed: true }, { heartbeat: {} });

        expect(states(await fleet.json(line, { env }))).toEqual(expected);
    });

    it.each([
        ['brokers --brokers c:1', 'stdout', '--brokers: c:1'],
        ['doctor b:2 --json', 'stderr', 'REDIS_CLUSTER and the arguments: redis://a:1, b:2'],
    ])('"%s" names its brokers on %s, without passwords', async (line, stream, text) => {
        const result = await (
            await simulate()
        ).run(line, { env: { REDIS_CLUSTER: 'redis://:secret@a:1' } });

        expect(result[stream].split('\n')[0]).toBe(`Brokers from ${text}`);
    });

    it.each(['brokers', 'dead-letters', 'serve', 'watch'])(
        '%s listens passively, and prints sanitized warnings',
        async command => {
            const fleet = await simulate();
            const cli = fleet.start(`${command} --name blue --key-file keys --port 9`);

            fleet.listener
                .logs('warn', 'unsigned', 'bad \x1b')
                .logs('error', 'replay', 'worse')
                .wake();
            await fleet.clock.advance(0);
            expect(fleet.listener.options).toMatchObject({
                keyFile: expect.stringMatching(/keys$/),
                names: ['blue'],
                passive: true,
                port: 9,
            });
            expect(cli.stderr).toMatch(/^bad +\[unsigned\]\nworse/);
        },
    );

    it('keeps a broker that leaves DNS if another source still has it', async () => {
        const fleet = await simulate({}, { heartbeat: {} }, {}, {});

        fleet.dns.pool = [...'abcd'];
        await fleet.serve('--brokers a:1,dns+pool:1 --port 9');
        fleet.dns.pool = ['d'];
        expect(states(await fleet.after(3))).toEqual(['listed', 'up', 'unannounced', 'listed']);
    });

    it('remembers 100 departed brokers, preferring those that still respond', async () => {
        const fleet = await simulate(...times(2, () => ({ heartbeat: { endsWith: 'lapsed' } })), {
            isListed: false,
        });

        await fleet.serve();
        fleet.announce(fleet.brokers[1]);
        for (const host of ['c', ...times(99, id => `d${id}`)]) {
            fleet.announce({ host });
            fleet.remove({ host }, 'lapsed');
        }
        expect((await fleet.after(1)).brokers.slice(0, 3).map(({ address }) => address)).toEqual([
            'a:1',
            'b:1',
            'd0:1',
        ]);
        expect(fleet.brokers[2].connections).toMatchObject([{ status: 'end' }]);
    });

    it.each([
        ['hides', 'a lapsed alias', { heartbeat: { endsWith: 'lapsed' }, info: { run_id: 'run' } }],
        ['hides', 'a listed replica', { ...REPLICA, info: { master_replid: 'data' } }],
        ['hides', 'a listed cluster node', { replies: { LPUSHX: 'MOVED' } }],
        [
            'shows',
            'an announced replica',
            { ...REPLICA, heartbeat: {}, info: { master_replid: 'data' } },
        ],
        ['shows', "another primary's replica", { ...REPLICA, info: { master_replid: 'other' } }],
    ])('%s %s', async (outcome, _, second) => {
        const fleet = await simulate(
            { info: { cluster_enabled: 1, master_replid: 'data', run_id: 'run' } },
            second,
        );
        const { brokers } = await fleet.json('brokers --port 9');

        expect(brokers.map(({ address }) => address)).toEqual(
            outcome === 'shows' ? ['a:1', 'b:1'] : ['a:1'],
        );
    });
});

it.each([
    [
        { connections: 3, isWritable: true, maxBytes: 9, usedBytes: 2, waiting: 0 },
        { info: { connected_clients: 3, maxmemory: 9, used_memory: 2 } },
    ],
    [{ fault: { code: 'replica' }, isUsable: false, isWritable: false }, REPLICA],
    [{ isUsable: true, isWritable: null }, { replies: { LPUSHX: 'NOPERM' } }],
    [{ isUsable: true, state: 'silent' }, { heartbeat: { endsWith: 'lapsed' } }],
    [{ isUsable: false, state: 'unannounced' }, { heartbeat: { endsWith: 'leaving' } }],
    [{ isUsable: false, state: 'lost' }, { heartbeat: { endsWith: 'unauthenticated' } }],
])('describes a broker with %j', async (expected, broker) => {
    expect((await (await simulate(broker)).json('brokers --wait 4')).brokers).toMatchObject([
        expected,
    ]);
});

it('measures the write rate, ignoring restarts and short intervals', async () => {
    const fleet = await simulate({});

    expect((await (await simulate({})).json('brokers')).brokers[0].rate).toBeNull();
    await fleet.serve();
    for (const [calls, rate] of [
        [0, 0],
        [15, 15],
        [40, 25],
        [5, null],
    ]) {
        fleet.brokers[0].info.cmdstat_lpush = `calls=${calls}`;
        expect((await fleet.after(2)).brokers).toMatchObject([{ rate, received: calls }]);
    }
});

describe('connections', () => {
    it("use each broker's own password and TLS setting, even if DNS lists it too", async () => {
        const fleet = await simulate({ password: 'own', usesTls: true }, { password: 'common' });

        fleet.dns.pool = ['a', 'b'];
        expect(
            await fleet.json('brokers --brokers dns+pool:1,rediss://:own@a:1', {
                env: { REDIS_PASSWORD: 'common' },
            }),
        ).toMatchObject({ problems: [] });
        expect(fleet.brokers[0].connections).toMatchObject([
            { options: { tls: { servername: 'a' } } },
        ]);
    });

    it.each([
        ['stay open to a healthy broker', undefined, [1, 0], {}, {}],
        ['stay open to a full broker', 'memoryFull', [1], { replies: { LPUSHX: 'OOM' } }],
        ['are replaced after a read hangs', 'largePackets', [2], { replies: { INFO: hang } }],
        ['are replaced after a write hangs', 'writesPaused', [2], { replies: { LPUSHX: hang } }],
        ['move from a replica to the primary', undefined, [1, 1, 0], REPLICA, {}, {}],
        [
            'skip a dead node to find our keys',
            undefined,
            [1, 1, 1],
            { replies: { LPUSHX: 'MOVED' } },
            { isDown: true },
            {},
        ],
        [
            'start over if there is no primary',
            'replica',
            [5, 5, 5],
            REPLICA,
            REPLICA,
            { isDown: true },
        ],
    ])('%s', async (_, code, connections, ...nodes) => {
        const fleet = await simulate(...nodes);

        fleet.dns.redis = fleet.brokers.map(({ host }) => host);
        await fleet.serve('--brokers redis:1');
        expect((await fleet.after(0)).brokers[0].fault?.code).toBe(code);
        expect(countConnections(fleet)).toEqual(connections);
    });

    it('are closed only once when a broker dies', async () => {
        const [fleet, onDisconnect] = [await simulate({}), jest.fn()];

        await fleet.serve();
        fleet.brokers[0].connections[0].on('disconnect', onDisconnect);
        fleet.brokers[0].isDown = true;
        await fleet.after(3);
        expect(onDisconnect).toHaveBeenCalledTimes(1);
    });

    it("aren't made to a broker that is no longer announced, until it returns", async () => {
        const fleet = await simulate(
            ...['lapsed', 'leaving', 'unauthenticated'].map(endsWith => ({
                heartbeat: { endsWith },
            })),
        );
        const [a, b, c] = fleet.brokers;

        await fleet.serve();
        a.isDown = true;
        b.replies.LPUSHX = 'READONLY';
        fleet.dns.b = ['b', 'c'];
        expect(states(await fleet.after(2))).toEqual(['lost', 'unannounced', 'lost']);
        expect([countConnections(fleet), c.connections[0].status]).toEqual([[1, 1, 1], 'end']);

        Object.assign(a, { isDown: false, replies: { PING: hang } });
        fleet.announce(a);
        const { brokers, unknown } = await fleet.after(1);

        expect(brokers[0]).toMatchObject({ isUsable: false, state: 'up' });
        expect(unknown).toEqual(['a:1 has not responded yet']);
    });
});

describe('the load on Redis', () => {
    it('is at most four CLIENT LIST commands at a time', async () => {
        const replies = { 'CLIENT LIST': () => fleet.clock.sleep(100).then(() => '') };
        const fleet = await simulate(...times(6, () => ({ replies })));

        await fleet.run('brokers');
        expect(
            fleet.brokers.map(broker => Math.floor(broker.calls('CLIENT LIST')[0].at / 100)).sort(),
        ).toEqual([0, 0, 0, 0, 1, 1]);
    });

    it.each([
        ['CLIENT LIST', 2, 240, 1],
        ['CLIENT LIST', 3, 260, 1],
        ['SMEMBERS', 1, 190, 1],
        ['SMEMBERS', 2, 210, 1],
        ['SMEMBERS', 3, 42, 50],
    ])(
        'is one %s every %i s with %i queues in a fleet of %i',
        async (command, seconds, queues, size) => {
            const fleet = await simulate({
                clients: times(queues, queue => client({ queue })),
                host: 'a0',
                replies: { LLEN: () => 0, ZCARD: () => 0 },
            });

            await fleet.serve(`--brokers ${times(size, id => `a${id}:1`)}`);
            expect(Math.floor(fleet.brokers[0].calls(command)[1].at / 1000)).toBe(seconds);
        },
    );
});
