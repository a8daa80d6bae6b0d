'use strict';

const { createFakePackage } = require('../../support/fake-package.js');

describe('clusterOptions', () => {
    let fake;
    let clusterOptions;

    beforeEach(() => {
        fake = createFakePackage();
        ({ clusterOptions } = fake.api);
    });

    function listOf({ clusterManagers: [manager] }) {
        const listed = manager.servers.filter(({ source }) => source === 'list');

        manager.destroy();
        return listed.map(({ host, port }) => `${host} ${port}`);
    }
    const fixed = REDIS_CLUSTER =>
        listOf(clusterOptions({ port: 63001 }, { DISABLE_CLUSTER_MANAGER: '1', REDIS_CLUSTER }));

    it.each([
        ['unset', {}],
        ['empty', { DISABLE_CLUSTER_MANAGER: '' }],
        ['"No"', { DISABLE_CLUSTER_MANAGER: 'No' }],
    ])('creates a manager if DISABLE_CLUSTER_MANAGER is %s', async (_, env) => {
        const { clusterManagers, ...others } = clusterOptions({}, env);

        expect(others).toEqual({});
        expect(clusterManagers).toEqual([expect.any(fake.api.RustUDPClusterManager)]);
        await clusterManagers[0].destroy();
    });

    it.each(['1', 'true', 'YES', 'on'])(
        "doesn't listen if DISABLE_CLUSTER_MANAGER is %j",
        value => {
            const env = { DISABLE_CLUSTER_MANAGER: value, REDIS_CLUSTER: 'redis:6380' };

            expect(listOf(clusterOptions({ port: 63001 }, env))).toEqual(['redis 6380']);
            expect(fake.binding.listeners).toHaveLength(0);
        },
    );

    it.each([
        ['uses both heartbeats and REDIS_CLUSTER if only `port` is set', undefined, ['a 1']],
        ['listens and ignores REDIS_CLUSTER if DISABLE_CLUSTER_MANAGER is "off"', 'off', []],
    ])('%s', (_, value, list) => {
        const options = clusterOptions(
            { port: 63000 },
            { DISABLE_CLUSTER_MANAGER: value, REDIS_CLUSTER: 'a:1' },
        );

        expect([listOf(options), fake.listener.options.port]).toEqual([list, 63000]);
    });

    it.each([
        ['rediss://a', {}],
        ['a:6379', { credentials() {} }],
    ])(
        'protects the credentials for %s by only listening if given a port',
        (REDIS_CLUSTER, options) => {
            expect(listOf(clusterOptions(options, { REDIS_CLUSTER }))).toEqual(['a 6379']);
            expect(fake.binding.listeners).toHaveLength(0);
            listOf(clusterOptions({ ...options, port: 63001 }, { REDIS_CLUSTER }));
            expect(fake.listener.options.port).toBe(63001);
        },
    );

    it.each(['please', 'ture', '2'])('throws if DISABLE_CLUSTER_MANAGER is %j', value => {
        const env = { DISABLE_CLUSTER_MANAGER: value, REDIS_CLUSTER: 'redis:6380' };

        expect(() => clusterOptions({}, env)).toThrow(
            expect.objectContaining({
                code: 'ERR_DISABLE_CLUSTER_MANAGER',
                message: expect.stringContaining('DISABLE_CLUSTER_MANAGER must be'),
            }),
        );
        expect(fake.binding.listeners).toHaveLength(0);
    });

    it.each([
        ['unset', undefined],
        ['empty', ''],
        ['blank', '  '],
        ['just a comma', ','],
    ])('throws if discovery is disabled and REDIS_CLUSTER is %s', (_, list) => {
        expect(() => fixed(list)).toThrow(expect.objectContaining({ code: 'ERR_REDIS_CLUSTER' }));
    });

    it("doesn't listen if even one listed broker uses TLS", () => {
        listOf(clusterOptions({}, { REDIS_CLUSTER: 'a:1,rediss://b' }));

        expect(fake.binding.listeners).toHaveLength(0);
    });

    it('treats a blank REDIS_CLUSTER as unset', () => {
        expect(listOf(clusterOptions({}, { REDIS_CLUSTER: ' ' }))).toEqual([]);
    });

    it.each([undefined, ' '])('asks what a list means if DISABLE_CLUSTER_MANAGER is %j', value => {
        const env = { DISABLE_CLUSTER_MANAGER: value, REDIS_CLUSTER: 'a:1' };

        expect(() => clusterOptions({}, env)).toThrow(
            expect.objectContaining({
                code: 'ERR_DISABLE_CLUSTER_MANAGER',
                message: expect.stringMatching(/MANAGER=1 to use only that list.*MANAGER=0/),
            }),
        );
        expect(fake.binding.listeners).toHaveLength(0);
    });

    it.each([['a:1'], [['a:1']]])('rejects %j as its options', options => {
        expect(() => clusterOptions(options, {})).toThrow('options must be an object');
    });

    it('passes its options to the manager', async () => {
        const {
            clusterManagers: [manager],
        } = clusterOptions({ port: 63001 }, {});

        expect(fake.listener.options.port).toBe(63001);
        await manager.destroy();
    });

    it('reads process.env by default', () => {
        process.env.DISABLE_CLUSTER_MANAGER = '1';
        process.env.REDIS_CLUSTER = 'a:1';
        try {
            expect(listOf(clusterOptions())).toEqual(['a 1']);
        } finally {
            delete process.env.DISABLE_CLUSTER_MANAGER;
            delete process.env.REDIS_CLUSTER;
        }
    });

    it.each([
        ['redis:6380', ['redis 6380']],
        ['a:1,b:2', ['a 1', 'b 2']],
        [' a:1 ,\n b:2 ', ['a 1', 'b 2']],
        ['a:1,', ['a 1']],
        [',a:1,,b:2', ['a 1', 'b 2']],
        ['a:1,b:2, ,', ['a 1', 'b 2']],
        ['a:1,a:1', ['a 1']],
        ['10.0.0.1:65535', ['10.0.0.1 65535']],
        ['[fd00::1]:6379,[::1]:1', ['fd00::1 6379', '::1 1']],
    ])('parses REDIS_CLUSTER=%j', (text, expected) => {
        expect(fixed(text)).toEqual(expected);
    });

    it.each([
        ['redis', 1],
        ['redis:', 1],
        [':6379', 1],
        ['redis:0', 1],
        ['redis:65536', 1],
        ['redis:6379abc', 1],
        ['redis:-1', 1],
        ['redis:1:2', 1],
        ['fd00::1:6379', 1],
        ['[fd00::1]', 1],
        ['[fd00::1:6379', 1],
        ['[10.0.0.1]:6379', 1],
        ['re dis:6379', 1],
        ['a:1;b:2', 1],
        ['a:1,,b', 3],
        ['10.0.0.256:1', 1],
        ['dns+:1', 1],
        ['dns+10.0.0.1:1', 1],
        ['dnssrv+a:1', 1],
        ['redis://user:secret@a:1/3', 1],
        ['user@a:1', 1],
        ['a:1,http://b:2', 2],
    ])('rejects REDIS_CLUSTER=%j and points to entry %d', (text, position) => {
        expect(() => fixed(text)).toThrow(`entry ${position} of REDIS_CLUSTER must be`);
        expect(() => fixed(text)).toThrow(expect.objectContaining({ code: 'ERR_REDIS_CLUSTER' }));
    });
});
