'use strict';

jest.mock('node:timers', () => require('./global-timers.js'));

const { AsyncLocalStorage } = require('node:async_hooks');
const fc = require('fast-check');

const {
    aRecord,
    aServer,
    createCluster,
    createFakePackage,
} = require('../../support/fake-package.js');

const LAPSED = { lapsed: true, leaving: false };
const LEAVING = { lapsed: false, leaving: true };

/** `init()` also accepts clusters that don't come from core, and their methods may fail. */
describe('a manager with custom clusters', () => {
    let cluster;
    let fake;
    let manager;

    beforeEach(() => {
        jest.useFakeTimers();
        fake = createFakePackage();
        manager = fake.createManager();
        cluster = createCluster();
    });

    afterEach(async () => {
        await manager.destroy();
        jest.useRealTimers();
    });

    const advance = ms => jest.advanceTimersByTimeAsync(ms);
    const logged = () => fake.logger.error.mock.calls.join('\n');

    const throwing = what => () => {
        throw what;
    };

    it('makes a cluster drop a departed broker for good when a key is removed', () => {
        // Like core, this cluster keeps reading a broker that has lapsed.
        cluster.remove.mockImplementation(() => {});
        manager.init(cluster);
        fake.listener.adds(aServer(1), aServer(2)).reports('remove', aServer(1), 'lapsed').wake();
        fake.listener.logs('info', 'keyRemoved', 'one key').wake();
        fake.listener.logs('info', 'keyRemoved', 'another key').wake();

        expect(cluster.remove.mock.calls).toEqual([
            [aRecord(1), LAPSED],
            [aRecord(1), undefined],
        ]);
    });

    it("gives each cluster its own copy of a broker's record", () => {
        const other = createCluster();
        [cluster, other].forEach(one => manager.init(one));
        fake.listener.adds(aServer(1, { transport: 'tls' })).wake();

        const record = aRecord(1, { transport: 'tls' });
        expect([cluster.servers, other.servers]).toEqual([[record], [record]]);
        expect(cluster.servers[0]).not.toBe(other.servers[0]);
    });

    it('adds the known brokers only after init() has returned', async () => {
        fake.listener.adds(aServer(1), aServer(2)).wake();
        manager.init(cluster);
        expect(cluster.add).not.toHaveBeenCalled();

        await advance(0);
        expect(cluster.servers).toEqual([aRecord(1), aRecord(2)]);
    });

    it('adds nothing to a cluster that has been removed', async () => {
        fake.listener.adds(aServer(1)).wake();
        manager.remove(manager.init(cluster), false);
        await advance(10_000);

        expect(cluster.add).not.toHaveBeenCalled();
    });

    it("skips a cluster that is removed by another cluster's add()", () => {
        manager.init(createCluster({ add: () => void manager.remove(cluster) }));
        manager.init(cluster);
        fake.listener.adds(aServer(1)).wake();

        expect(cluster.add).not.toHaveBeenCalled();
    });

    it.each([
        ['lapsed', { type: 'up' }, LAPSED],
        // This mimics a `down` announcement, as core's manager would pass it.
        ['leaving', { type: 'down', timeout: 0 }, LEAVING],
    ])('passes the "%s" reason to remove()', async (reason, record, removal) => {
        manager.init(cluster);
        fake.listener.adds(aServer(1)).reports('remove', aServer(1), reason).wake();
        await advance(10_000);

        expect(cluster.remove.mock.calls).toEqual([[aRecord(1, record), removal]]);
    });

    it("calls add() and remove() as methods, and doesn't require find()", () => {
        class Cluster {
            servers = [];

            add(server) {
                this.servers.push(server);
            }

            remove() {
                this.servers.pop();
            }
        }
        const instance = manager.init(new Cluster());
        fake.listener.adds(aServer(1), aServer(2)).reports('remove', aServer(2), 'leaving').wake();

        expect(instance.servers).toEqual([aRecord(1)]);
    });

    it('calls event listeners in an empty async context', () => {
        const context = new AsyncLocalStorage();
        const contexts = [];
        const managers = ['request 1', 'request 2'].map(name =>
            context.run(name, () => {
                const one = fake.createManager();
                one.on('add', () => contexts.push([name, context.getStore()]));
                return one;
            }),
        );
        fake.binding.listeners.forEach(listener => listener.adds(aServer(1)));
        context.run('request 3', () => fake.listener.wake());

        expect(contexts).toEqual([
            ['request 1', undefined],
            ['request 2', undefined],
        ]);
        return Promise.all(managers.map(one => one.destroy()));
    });

    it("doesn't add a broker that the cluster already has", () => {
        cluster.servers.push(aRecord(1));
        manager.init(cluster);
        fake.listener.adds(aServer(1)).wake();

        expect(cluster.add).not.toHaveBeenCalled();
    });

    it("omits a broker's ID if the cluster already uses it for another address", () => {
        manager.init(cluster);
        fake.listener.adds(aServer(1)).reports('update', aServer(2, { host: '10.0.0.1' }), 'id-1');
        fake.listener.adds(aServer(1, { host: '10.0.0.9' })).wake();

        expect(cluster.servers.map(({ id, host }) => [id, host])).toEqual([
            ['id-1', '10.0.0.1'],
            [undefined, '10.0.0.9'],
        ]);
    });

    it('removes a restarted broker by its original ID', () => {
        manager.init(cluster);
        const restarted = aServer(1, { id: 'id-new' });
        fake.listener.adds(aServer(1)).reports('update', restarted, 'id-1');
        fake.listener.reports('remove', restarted, 'leaving').wake();

        expect(cluster.remove).toHaveBeenCalledWith(
            aRecord(1, { type: 'down', timeout: 0 }),
            LEAVING,
        );
        expect(cluster.servers).toEqual([]);
    });

    it('notifies a cluster that kept a lapsed broker if the broker returns or its key is revoked', () => {
        cluster.remove.mockImplementation(() => {});
        manager.init(cluster);
        fake.listener.adds(aServer(1)).reports('remove', aServer(1), 'lapsed').adds(aServer(1));
        fake.listener.reports('remove', aServer(1), 'lapsed').wake();
        fake.listener.logs('info', 'keyRemoved', 'a key was removed').wake();

        expect(cluster.add).toHaveBeenCalledTimes(2);
        expect(cluster.remove.mock.calls.map(([, how]) => how)).toEqual([
            LAPSED,
            LAPSED,
            undefined,
        ]);
    });

    it('keeps live brokers when a signing key is revoked', () => {
        manager.init(cluster);
        fake.listener.adds(aServer(1)).logs('info', 'keyRemoved', 'removed').wake();

        expect(cluster.remove).not.toHaveBeenCalled();
    });

    it('adds two brokers that share an ID and a host, but not a port', () => {
        manager.init(cluster);
        fake.listener.adds(aServer(1), aServer(1, { port: 6380 })).wake();

        expect(cluster.servers.map(({ port }) => port)).toEqual([6379, 6380]);
    });

    it.each([{ id: 'id-1' }, { host: '10.0.0.1', port: '6379' }])(
        'treats %j from find() as a match',
        found => {
            cluster.find = () => found;
            manager.init(cluster);
            fake.listener.adds(aServer(1)).wake();

            expect(cluster.add).not.toHaveBeenCalled();
        },
    );

    it('retries a failed add() until it succeeds, even without find()', async () => {
        delete cluster.find;
        cluster.add.mockRejectedValueOnce(new Error('full'));
        manager.init(cluster);
        fake.listener.adds(aServer(1)).wake();
        await advance(20_000);

        expect(cluster.servers).toEqual([aRecord(1)]);
    });

    it('keeps restoring brokers after another cluster is removed', async () => {
        manager.init(cluster);
        await manager.remove(manager.init(createCluster()));
        fake.listener.adds(aServer(1)).wake();
        cluster.servers.pop();
        await advance(5000);

        expect(cluster.servers).toEqual([aRecord(1)]);
    });

    it('adds no more brokers and leaves no timers after destroy()', async () => {
        fake.listener.adds(aServer(1)).wake();
        [cluster, createCluster()].forEach(one => manager.init(one));
        await manager.destroy();
        await advance(0);

        expect(cluster.add).not.toHaveBeenCalled();
        expect(jest.getTimerCount()).toBe(0);
    });

    it('restores a broker within 5 s if the cluster drops it', async () => {
        manager.init(cluster);
        fake.listener.adds(aServer(1)).wake();
        cluster.servers.pop();
        await advance(5000);

        expect(cluster.servers).toEqual([aRecord(1)]);
    });

    it.each([
        ['throws', throwing(new Error('full'))],
        ['rejects', () => Promise.reject(new Error('full'))],
        ['throws an unprintable value', throwing(Object.create(null))],
    ])('retries within 5 s if add() %s', async (_, fail) => {
        const other = createCluster();
        cluster.add.mockImplementationOnce(fail);
        [cluster, other].forEach(one => manager.init(one));
        fake.listener.adds(aServer(1)).wake();

        expect(other.servers).toHaveLength(1);
        await advance(5000);
        expect(logged()).toMatch(/add\(\) failed for 10\.0\.0\.1:6379: .*(full|null prototype)/);
        expect(cluster.servers).toEqual([aRecord(1)]);
    });

    it.each([
        ['throws', throwing(new Error('stuck'))],
        ['rejects', () => Promise.reject(new Error('stuck'))],
    ])('still updates other clusters if remove() %s', async (_, fail) => {
        const other = createCluster();
        cluster.remove.mockImplementation(fail);
        [cluster, other].forEach(one => manager.init(one));
        fake.listener.adds(aServer(1)).reports('remove', aServer(1), 'leaving').wake();
        await advance(0);

        expect(other.servers).toHaveLength(0);
        expect(logged()).toMatch(/remove\(\) failed for 10\.0\.0\.1:6379: .*stuck/);
    });

    it('leaves a cluster with exactly the announced brokers after any series of changes', async () => {
        const change = fc.record({
            number: fc.integer({ min: 1, max: 3 }),
            reason: fc.constantFrom('lapsed', 'leaving', 'replaced'),
            thenMs: fc.constantFrom(0, 5000),
        });

        await fc.assert(
            fc.property(fc.array(change), async changes => {
                const { servers } = manager.init(createCluster());
                const announced = new Set();

                for (const { number, reason, thenMs } of changes) {
                    const server = aServer(number);

                    if (announced.delete(server.host)) {
                        fake.listener.reports('remove', server, reason).wake();
                    } else {
                        announced.add(server.host);
                        fake.listener.adds(server).wake();
                    }
                    await advance(thenMs);
                }
                await manager.destroy();

                expect(servers.map(({ host }) => host).sort()).toEqual([...announced].sort());
            }),
        );
    });

    it('rejects atLeastOnce combined with discoveryOnly', () => {
        expect(() => fake.createManager({ discoveryOnly: true, atLeastOnce: true })).toThrow(
            /"atLeastOnce".*"discoveryOnly"/,
        );
    });

    it('warns if no queue ever uses it', async () => {
        await advance(120_000);

        expect(fake.logger.warn.mock.calls).toEqual([
            [
                expect.stringMatching(
                    /no queue is using this manager.*core 1\.x.*@imqueue\/job.*passive/,
                ),
            ],
        ]);
    });

    it('skips the "unused" warning if it was used, is passive or was destroyed', async () => {
        const passive = fake.createManager({ passive: true });

        await fake.createManager().destroy();
        await manager.remove(manager.init(cluster), false);
        await advance(120_000);
        await passive.destroy();

        expect(fake.logger.warn).not.toHaveBeenCalled();
    });

    it.each([
        ['heartbeats', {}],
        ['a list', { brokers: ['10.0.0.1:6379'] }],
    ])('warns at once if flush() is called before any queue, with %s', async (_, options) => {
        const unused = fake.createManager(options);

        await unused.flush();
        await unused.flush();
        await unused.destroy();

        expect(fake.logger.warn.mock.calls).toEqual([
            [expect.stringMatching(/default-manager.*every module.*bundle.*\[managerUnused]$/)],
        ]);
    });

    it("flush() doesn't warn if the manager is passive, or its queues are gone", async () => {
        const passive = fake.createManager({ passive: true });

        await manager.remove(manager.init(cluster));
        await Promise.all([manager.flush(), passive.flush()]);
        await passive.destroy();

        expect(fake.logger.warn).not.toHaveBeenCalled();
    });

    it('adds brokers if find() returns null', async () => {
        cluster.find = () => null;
        manager.init(cluster);
        fake.listener.adds(aServer(1)).reports('remove', aServer(1), 'leaving').wake();
        fake.listener.adds(aServer(2)).wake();
        await advance(10_000);

        expect(cluster.add).toHaveBeenCalledWith(aRecord(2));
        expect(logged()).toBe('');
    });

    it.each([
        ['throws', throwing(new Error('lost'))],
        ['rejects', () => Promise.reject(new Error('lost'))],
    ])('adds a broker only once if find() %s', async (_, find) => {
        cluster.find = find;
        manager.init(cluster);
        fake.listener.adds(aServer(1)).wake();
        await advance(10_000);

        expect(cluster.add).toHaveBeenCalledTimes(1);
        expect(logged()).toMatch(/find\(\) failed for 10\.0\.0\.1:6379: .*lost/);
    });

    it('adds at most 256 brokers per event loop turn', async () => {
        manager.init(cluster);
        const storm = Array.from({ length: 600 }, (_, index) => aServer(index));
        fake.listener.adds(...storm).wake();
        expect(cluster.add).toHaveBeenCalledTimes(256);

        await advance(3);
        expect(cluster.add).toHaveBeenCalledTimes(600);
    });

    it('unrefs its timer, and clears it when the last cluster is removed', async () => {
        const timers = jest.spyOn(globalThis, 'setInterval');
        manager.init(cluster);
        fake.listener.adds(aServer(1)).wake();
        expect(timers.mock.results.map(({ value }) => value.hasRef())).toEqual([false]);

        // Let initial discovery finish, since it has its own timer.
        await advance(1300);
        await manager.remove(cluster, false);
        expect(jest.getTimerCount()).toBe(0);
    });
});
