'use strict';

const dns = require('node:dns');

const { advance, isPending, setUp, settle, startQueue } = require('./queue/setup.js');
const { aServer, createCluster, createFakePackage } = require('../../support/fake-package.js');

const LOOKUP_INTERVAL_MS = 2000;
const NAME = 'dns+redis.internal:6379';
const NOT_FOUND = new Error('getaddrinfo ENOTFOUND');

/** What the next lookup returns: addresses, an error, or `undefined` to leave it pending. */
let answer;

beforeEach(() => {
    answer = ['10.0.0.1', '10.0.0.2'];
    jest.spyOn(dns, 'lookup').mockImplementation((_host, _options, callback) => {
        if (answer instanceof Error) {
            queueMicrotask(() => callback(answer));
        } else if (answer) {
            const addresses = answer.map(address => ({ address }));

            queueMicrotask(() => callback(null, addresses));
        }
    });
});

function nextLookupReturns(result) {
    answer = result;
    return advance(LOOKUP_INTERVAL_MS);
}

const hostsOf = manager => manager.servers.map(({ host }) => host);

/** Returns the transport's membership changes since the previous call. */
const takeChanges = native =>
    native.setBroker.mock.calls.splice(0).map(([{ host }, membership]) => `${host} ${membership}`);

describe('a dns+ entry', () => {
    it('becomes one broker for each address', async () => {
        answer = ['10.0.0.1', 'fd00::1'];
        const { manager, native } = await startQueue({}, { brokers: [NAME] });

        expect(dns.lookup.mock.calls).toEqual([
            ['redis.internal', { all: true }, expect.any(Function)],
        ]);
        expect(takeChanges(native)).toEqual(['10.0.0.1 up', 'fd00::1 up']);
        expect(manager.servers).toMatchObject([
            { id: '10.0.0.1:6379', name: NAME, port: 6379, source: 'dns' },
            { id: '[fd00::1]:6379', name: NAME, port: 6379, source: 'dns' },
        ]);
    });

    it('verifies TLS certificates against the name rather than the address', async () => {
        const { native } = await startQueue({ tls: true }, { brokers: [NAME] });

        expect(native.setBroker.mock.calls.map(([broker]) => broker)).toMatchObject([
            { host: '10.0.0.1', serverName: 'redis.internal', usesTls: true },
            { host: '10.0.0.2', serverName: 'redis.internal', usesTls: true },
        ]);
    });

    it('is resolved every two seconds, even if it is listed twice', async () => {
        setUp({ brokers: [NAME, NAME] });

        for (const lookups of [1, 2, 3]) {
            await advance(LOOKUP_INTERVAL_MS - 1);
            expect(dns.lookup).toHaveBeenCalledTimes(lookups);
            await advance(1);
        }
    });

    it('reports only the addresses that changed, adding before it removes', async () => {
        const { manager, native } = await startQueue({}, { brokers: [NAME] });
        const events = [];

        takeChanges(native);
        manager.on('add', ({ host }) => events.push(['add', host]));
        manager.on('remove', ({ host }, reason) => events.push(['remove', host, reason]));
        await nextLookupReturns(['10.0.0.3', '10.0.0.2']);

        expect(takeChanges(native)).toEqual(['10.0.0.3 up', '10.0.0.1 unlisted']);
        expect(events).toEqual([
            ['add', '10.0.0.3'],
            ['remove', '10.0.0.1', 'unlisted'],
        ]);
        expect(manager.stats().discovery).toMatchObject({ added: 3, removed: 1 });
    });

    it('keeps its brokers through a failed lookup, and keeps retrying', async () => {
        const { logged, manager, native } = await startQueue({}, { brokers: [NAME] });

        takeChanges(native);
        await nextLookupReturns(NOT_FOUND);
        expect(hostsOf(manager)).toEqual(['10.0.0.1', '10.0.0.2']);
        expect(takeChanges(native)).toEqual([]);
        expect(logged('warn', 'lookupFailed')).toEqual([expect.stringContaining('ENOTFOUND')]);

        await nextLookupReturns(['10.0.0.2']);
        expect(hostsOf(manager)).toEqual(['10.0.0.2']);
    });

    it("keeps its brokers if its lookup fails while another entry's succeeds", async () => {
        const { manager } = await startQueue({}, { brokers: [NAME, 'dns+other:6380'] });

        dns.lookup.mockImplementationOnce((_host, _options, callback) => callback(NOT_FOUND));
        await nextLookupReturns(['10.0.0.9']);
        expect(hostsOf(manager)).toEqual(['10.0.0.1', '10.0.0.2', '10.0.0.9']);
    });

    it("appears in ready()'s error for as long as its lookup is failing", async () => {
        answer = NOT_FOUND;
        const { manager, native } = await startQueue({}, { brokers: [NAME] });
        const ready = () => manager.ready({ signal: AbortSignal.abort() });

        native.notReadyReason.mockReturnValue('no broker');
        await expect(ready()).rejects.toThrow(/no broker; dns\+redis\.internal.*ENOTFOUND/);
        await nextLookupReturns(['10.0.0.1']);
        await expect(ready()).rejects.toThrow(/no broker$/);
    });

    it("doesn't delay requests once its first lookup has failed", async () => {
        answer = NOT_FOUND;
        const { queue } = await startQueue({}, { brokers: [NAME] });

        expect(await isPending(queue.queueLength())).toBe(false);
    });

    it('delays requests until its first lookup, even alongside a fixed entry', async () => {
        answer = undefined;
        const queue = setUp({ brokers: ['cache:1', NAME] }).createQueue();

        expect(await isPending(queue.queueLength())).toBe(true);
    });

    it('reports no more changes once a listener destroys the manager', async () => {
        const { manager } = await startQueue({}, { brokers: [NAME] });
        const onChange = jest.fn(() => manager.destroy());

        manager.on('add', onChange).on('remove', onChange);
        await nextLookupReturns(['10.0.0.3', '10.0.0.4']);

        expect(onChange).toHaveBeenCalledTimes(1);
    });

    it('delays requests for at most five seconds if its first lookup hangs', async () => {
        answer = undefined;
        const length = setUp({ brokers: [NAME] })
            .createQueue()
            .queueLength();

        await advance(4980);
        expect(await isPending(length)).toBe(true);
        await advance(20);
        expect(await isPending(length)).toBe(false);
    });

    it("keeps the process alive for an open queue, even if the name doesn't resolve", async () => {
        answer = NOT_FOUND;
        const { native } = await startQueue({}, { brokers: [NAME] });

        expect(native.environment.isReferenced).toBe(true);
    });

    it.each(['between', 'during'])(
        'stops resolving if destroy() is called %s lookups',
        async when => {
            const { manager } = setUp({ brokers: [NAME] });

            if (when === 'between') {
                await settle();
            }
            await manager.destroy();
            await advance(10 * LOOKUP_INTERVAL_MS);
            expect(dns.lookup).toHaveBeenCalledTimes(1);
        },
    );

    it('tells a custom cluster that a removed broker may still be running', async () => {
        const cluster = setUp({ brokers: [NAME] }).manager.init(createCluster());

        await settle();
        await nextLookupReturns(['10.0.0.2']);
        expect(cluster.remove.mock.calls).toMatchObject([
            [{ host: '10.0.0.1' }, { lapsed: false, leaving: true }],
        ]);
    });
});

describe('a fixed entry', () => {
    it('is available immediately, and emits "add" after the constructor returns', async () => {
        const { manager } = setUp({ brokers: ['redis://:secret@cache'] });
        const onAdd = jest.fn();

        expect(manager.servers).toMatchObject([{ host: 'cache', port: 6379, source: 'list' }]);
        manager.on('add', onAdd);
        await settle();
        expect(onAdd.mock.calls).toMatchObject([[{ host: 'cache', port: 6379 }]]);
        expect(JSON.stringify([manager.servers, onAdd.mock.calls])).not.toContain('secret');
    });

    it('doesn\'t emit "add" if the manager is destroyed right away', async () => {
        const onAdd = jest.fn();

        await setUp({ brokers: ['cache:1'] })
            .manager.on('add', onAdd)
            .destroy();

        expect(onAdd).not.toHaveBeenCalled();
    });

    it('shows in servers whether it uses TLS', () => {
        const { manager } = setUp({ brokers: ['rediss://a', 'redis://b'] });

        expect(manager.servers.map(({ transport }) => transport)).toEqual(['tls', undefined]);
    });

    it('makes a new queue available without any heartbeats', () => {
        expect(setUp({ brokers: ['cache:1'] }).createQueue().available).toBe(true);
    });

    it('keeps its credentials and TLS setting if DNS returns the same address', async () => {
        const brokers = ['rediss://:secret@10.0.0.1', NAME];
        const { createQueue, manager, natives } = setUp({ brokers });

        await settle();
        await createQueue().start();
        expect(natives[0].setBroker.mock.calls[0][0]).toMatchObject({
            credentials: { password: 'secret' },
            host: '10.0.0.1',
            usesTls: true,
        });
        await nextLookupReturns(['10.0.0.2']);
        expect(hostsOf(manager)).toEqual(['10.0.0.1', '10.0.0.2']);
    });
});

describe('a listed broker that also sends heartbeats', () => {
    const BOTH = { brokers: ['rediss://:secret@10.0.0.1'], port: 63000 };

    it("uses the entry's credentials and TLS, and appears once in servers", async () => {
        const { listener, manager, native } = await startQueue({}, BOTH);

        listener.reports('update', aServer(1, { id: 'restarted' }), 'id-1').wake();
        for (const call of [native.setBroker.mock.calls[0], native.setBroker.mock.lastCall]) {
            // There's no listener argument, since a listed broker doesn't depend on heartbeats.
            expect(call).toMatchObject([
                { credentials: { password: 'secret' }, usesTls: true },
                'up',
                undefined,
            ]);
        }
        expect(hostsOf(manager)).toEqual(['10.0.0.1']);
    });

    it.each([
        ['stays in use if they stop', 'lapsed', []],
        ['can still announce that it is leaving', 'leaving', ['10.0.0.1 down']],
    ])('%s', async (_, reason, changes) => {
        const { listener, manager, native } = await startQueue({}, BOTH);
        const cluster = manager.init(createCluster());

        await settle();
        takeChanges(native);
        listener.reports('remove', aServer(), reason).wake();
        expect(takeChanges(native)).toEqual(changes);
        expect(cluster.servers).toHaveLength(1);
    });

    it("doesn't count toward maxBrokers after announcing that it is leaving", async () => {
        const { listener, native } = await startQueue({}, { ...BOTH, maxBrokers: 1 });

        takeChanges(native);
        listener.reports('remove', aServer(), 'leaving').adds(aServer(2)).wake();

        expect(takeChanges(native)).toEqual(['10.0.0.1 down', '10.0.0.2 up']);
    });

    it('stays in use if it drops out of DNS', async () => {
        const { native } = await startQueue({}, { brokers: [NAME], port: 63000 });

        takeChanges(native);
        await nextLookupReturns(['10.0.0.2']);
        expect(takeChanges(native)).toEqual([]);
    });
});

it("revoking a signing key doesn't ban a broker that came from DNS", async () => {
    const { listener, native } = await startQueue({}, { brokers: [NAME], port: 63000 });

    await nextLookupReturns(['10.0.0.1']);
    takeChanges(native);
    listener.logs('info', 'keyRemoved', 'removed').wake();
    expect(takeChanges(native)).toEqual([]);
});

it('counts every address that leaves DNS, and reports the others as just seen', async () => {
    const { manager } = await startQueue({}, { brokers: [NAME] });

    await nextLookupReturns(['10.0.0.3']);
    expect(manager.stats().discovery).toMatchObject({ added: 3, removed: 2 });
    expect(manager.servers).toMatchObject([{ host: '10.0.0.3', lastSeen: Date.now() }]);
});

it('warns about each name that fails to resolve', async () => {
    answer = NOT_FOUND;
    const { logged } = await startQueue({}, { brokers: [NAME, 'dns+other:1'] });

    expect(logged('warn', 'lookupFailed')).toHaveLength(2);
});

it('waits for the first lookup even if the process has been running for a while', async () => {
    answer = undefined;
    await advance(60_000);
    const { manager } = await startQueue({}, { brokers: [NAME] });

    expect(manager.isReady).toBe(false);
});

// A user's test may import a config that creates a manager, and Jest fails if that logs later.
describe('a manager with only a list and no queue', () => {
    beforeEach(() => {
        answer = NOT_FOUND;
    });

    it.each([
        ['a fixed entry', { brokers: ['cache:1'] }, {}],
        ["a name that doesn't resolve", { brokers: [NAME] }, {}],
        ['discoveryOnly', { brokers: ['cache:1'], discoveryOnly: true }, {}],
        ['REDIS_CLUSTER', {}, { DISABLE_CLUSTER_MANAGER: '1', REDIS_CLUSTER: `cache:1,${NAME}` }],
        ['a managed Redis', {}, { REDIS_CLUSTER: 'rediss://cache' }],
    ])('logs nothing and opens nothing with %s', async (_, options, env) => {
        const { api, binding, logger } = createFakePackage();

        api.clusterOptions({ ...options, logger }, env);
        await advance(120_000);

        expect(Object.values(logger).flatMap(method => method.mock.calls)).toEqual([]);
        expect(binding.environments).toEqual([]);
    });

    it('warns about a failing lookup once it gets a queue', async () => {
        const { createQueue, logged } = setUp({ brokers: [NAME] });

        await advance(10_000);
        createQueue();
        await advance(LOOKUP_INTERVAL_MS + 1);
        expect(logged('warn', 'lookupFailed')).toHaveLength(1);
    });

    it('warns about a failing lookup if it is passive, and so expects no queue', async () => {
        const { logged } = setUp({ brokers: [NAME], passive: true });

        await settle();
        expect(logged('warn', 'lookupFailed')).toHaveLength(1);
    });
});
