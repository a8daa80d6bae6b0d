'use strict';

const {
    aRecord,
    aServer,
    createCluster,
    createFakePackage,
    settle,
} = require('../../support/fake-package.js');

describe('RustUDPClusterManager', () => {
    let fake;
    let manager;

    beforeEach(() => {
        fake = createFakePackage();
        manager = fake.createManager({ port: 63001 });
    });

    afterEach(() => manager.destroy());

    describe('constructor', () => {
        it("throws and cleans up if the listener can't start", () => {
            const other = createFakePackage();
            other.binding.startError = new Error('no thread');

            expect(() => other.createManager()).toThrow('no thread');
            expect(other.environment.calls).toEqual(['close']);
        });
    });

    it('is destroyed at the end of an "await using" block', async () => {
        await manager[Symbol.asyncDispose]();
        expect(fake.listener.closed).toBe(true);
    });

    it("doesn't emit listening for other log lines", () => {
        const onListening = jest.fn();

        manager.on('listening', onListening);
        fake.listener.logs('info', 'keysLoaded', 'loaded').wake();
        expect(onListening).not.toHaveBeenCalled();
    });

    describe('init', () => {
        it.each([
            ['undefined', undefined, 'add, remove'],
            ['an empty object', {}, 'add, remove'],
            ['a cluster without remove()', { add() {} }, 'remove'],
            ['a cluster without add()', { remove() {}, find() {} }, 'add'],
        ])('rejects %s', (_, cluster, missing) => {
            expect(() => manager.init(cluster)).toThrow(TypeError);
            expect(() => manager.init(cluster)).toThrow(`(missing: ${missing})`);
        });

        it('tells you to use "new" if core calls it on the class or a subclass', () => {
            class OwnManager extends manager.constructor {}
            const initOf = Manager => () => Manager.init(createCluster());

            expect(initOf(manager.constructor)).toThrow(TypeError);
            expect(initOf(manager.constructor)).toThrow('Use "new RustUDPClusterManager()"');
            expect(initOf(OwnManager)).toThrow('Use "new OwnManager()"');
            expect(initOf(class extends OwnManager {})).toThrow('"new RustUDPClusterManager()"');
        });

        it('returns the same cluster, with an ID added', () => {
            const cluster = createCluster();
            const initialized = manager.init(cluster);

            expect(initialized).toBe(cluster);
            expect(initialized.id).toMatch(/^[0-9a-f]{8}-[0-9a-f-]{27}$/);
        });

        it('attaches a cluster only once', async () => {
            const cluster = createCluster({ find: undefined });
            manager.init(cluster);
            manager.init(cluster);

            fake.listener.adds(aServer(1)).wake();
            await settle();

            expect(cluster.add).toHaveBeenCalledTimes(1);
            expect(manager.clusters).toEqual([cluster]);
        });

        it("leaves the cluster detached if the listener can't restart", async () => {
            await manager.destroy();
            fake.binding.startError = new Error('no thread');

            expect(() => manager.init(createCluster())).toThrow('no thread');
            expect(manager.clusters).toEqual([]);
        });
    });

    describe('remove', () => {
        it.each([
            ['the cluster', cluster => cluster],
            ['its ID', ({ id }) => id],
            ['an object with its ID', ({ id }) => ({ id })],
        ])('detaches a cluster when given %s', async (_, handleOf) => {
            const cluster = manager.init(createCluster());
            manager.init(createCluster());

            await manager.remove(handleOf(cluster));
            fake.listener.adds(aServer(1)).wake();

            expect(cluster.add).not.toHaveBeenCalled();
            expect(manager.listening).toBe(true);
        });

        it('destroys the manager along with its last cluster', async () => {
            await manager.remove(manager.init(createCluster()));
            expect(fake.listener.closed).toBe(true);
        });

        it('keeps listening if the destroy argument is false', async () => {
            await manager.remove(manager.init(createCluster()), false);
            expect(fake.listener.closed).toBe(false);
        });

        it('destroys a manager that has no clusters, as core does', async () => {
            await manager.remove('never seen');
            expect(fake.listener.closed).toBe(true);
        });

        it('detaches a cluster even if another manager has changed its ID', async () => {
            const other = fake.createManager();
            const cluster = other.init(manager.init(createCluster()));

            await manager.remove(cluster);
            expect([manager.clusters, other.clusters]).toEqual([[], [cluster]]);
            await other.destroy();
        });

        it.each([
            ['undefined', undefined],
            ['null', null],
            ['an unknown ID', 'never seen'],
            ['an object without an ID', {}],
            ['an object with an unknown ID', { id: 'x' }],
            ['a cluster that was never attached', createCluster()],
        ])('does nothing when given %s', async (_, handle) => {
            manager.init(createCluster());
            await manager.remove(handle);
            await manager.remove(handle);
            expect(manager.clusters).toHaveLength(1);
        });
    });

    describe('destroy', () => {
        it('closes the listener synchronously', () => {
            manager.destroy();

            expect(fake.listener.closed).toBe(true);
            expect(manager.listening).toBe(false);
            expect(manager.servers).toEqual([]);
            expect(manager.clusters).toEqual([]);
        });

        it('emits "close" once each time the manager stops', async () => {
            const onClose = jest.fn();
            manager.on('close', onClose);

            await Promise.all([manager.destroy(), manager.destroy()]);
            await manager.destroy();
            expect(onClose).toHaveBeenCalledTimes(1);

            manager.init(createCluster());
            await manager.destroy();
            expect(onClose).toHaveBeenCalledTimes(2);
        });

        it('emits "close" before resolving, even to a listener added after the call', async () => {
            const onClose = jest.fn();
            const destroyed = manager.destroy();
            manager.on('close', onClose);

            await destroyed;
            expect(onClose).toHaveBeenCalledTimes(1);
        });

        it('discards pending changes, even if the same callback restarts the manager', async () => {
            const late = createCluster();
            const cluster = createCluster({
                add: jest.fn(() => {
                    manager.destroy();
                    manager.init(late);
                }),
            });
            manager.init(cluster);

            fake.listener.adds(aServer(1), aServer(2)).wake();
            await settle();

            expect(late.add).not.toHaveBeenCalled();
            expect(manager.listening).toBe(true);
        });

        it("suppresses the log line for a cluster's add() that rejects afterward", async () => {
            let reject;
            const add = () =>
                new Promise((_, fail) => {
                    reject = fail;
                });
            manager.init(createCluster({ add }));
            fake.listener.adds(aServer(1)).wake();

            await manager.destroy();
            reject(new Error('late'));
            await settle();

            expect(fake.logger.error).not.toHaveBeenCalled();
        });
    });

    describe('events', () => {
        it('are emitted after the clusters are updated', () => {
            const cluster = createCluster();
            const seen = [];
            manager.init(cluster);
            manager.on('add', server => seen.push(['add', server, cluster.servers.length]));
            manager.on('update', (...args) => seen.push(['update', ...args]));
            manager.on('remove', (...args) =>
                seen.push(['remove', ...args, cluster.servers.length]),
            );

            fake.listener
                .adds(aServer(1))
                .reports('update', aServer(1, { id: 'id-new' }), 'id-1')
                .reports('remove', aServer(1, { id: 'id-new' }), 'leaving')
                .wake();

            expect(seen).toEqual([
                ['add', aRecord(1), 1],
                ['update', aRecord(1, { id: 'id-new' }), 'id-1'],
                ['remove', aRecord(1, { id: 'id-new', type: 'down' }), 'leaving', 0],
            ]);
        });

        it('stop if a cluster destroys the manager', () => {
            const onAdd = jest.fn();

            manager.on('add', onAdd).init(createCluster({ add: () => manager.destroy() }));
            fake.listener.adds(aServer(1)).wake();

            expect(onAdd).not.toHaveBeenCalled();
        });

        it('include "listening", with the address and port', () => {
            const onListening = jest.fn();
            manager.on('listening', onListening);

            fake.listener.logs('info', 'listening', 'listening on 0.0.0.0:63001').wake();

            expect(onListening).toHaveBeenCalledWith({ address: '0.0.0.0', port: 63001 });
            expect(fake.logger.info).toHaveBeenCalledWith(
                'RustUDPClusterManager: listening on 0.0.0.0:63001',
            );
        });

        it('omit "listening" if the socket has already closed', () => {
            const onListening = jest.fn();
            manager.on('listening', onListening);
            fake.listener.bound = null;

            fake.listener.logs('info', 'listening', 'listening').wake();
            expect(onListening).not.toHaveBeenCalled();
        });

        it('stop, along with logging, when a listener calls destroy()', () => {
            manager.on('listening', () => manager.destroy());
            fake.listener
                .logs('info', 'listening', 'listening')
                .logs('warn', 'fleetFull', 'the fleet is full')
                .wake();

            expect(fake.logger.warn).not.toHaveBeenCalled();
        });

        it("are all delivered before a listener's error is rethrown", () => {
            const nextTick = jest.spyOn(process, 'nextTick').mockImplementation(() => {});
            const failure = new Error('mine');
            const cluster = createCluster();
            manager.init(cluster);
            manager.on('add', () => {
                throw failure;
            });

            fake.listener.adds(aServer(1), aServer(2)).wake();
            const [[rethrow], ...others] = nextTick.mock.calls;
            nextTick.mockRestore();

            expect(cluster.servers).toHaveLength(2);
            expect(others).toHaveLength(1);
            expect(rethrow).toThrow(failure);
        });
    });

    describe('logging', () => {
        it.each(['info', 'warn', 'error'])('writes a native %s record at that level', level => {
            fake.listener.logs(level, 'fleet-full', 'the fleet is full').wake();

            expect(fake.logger[level]).toHaveBeenCalledWith(
                `RustUDPClusterManager: the fleet is full${level === 'info' ? '' : ' [fleet-full]'}`,
            );
        });
    });

    describe('forEachCluster', () => {
        it('calls the callback for every cluster and logs its errors', async () => {
            const fn = jest.fn(cluster => {
                if (cluster === manager.clusters[0]) {
                    throw new Error('first');
                }
            });
            manager.init(createCluster());
            manager.init(createCluster());

            await manager.forEachCluster(fn);

            expect(fn.mock.calls).toEqual(manager.clusters.map(cluster => [cluster]));
            expect(fake.logger.error).toHaveBeenCalledWith(expect.stringContaining('first'));
        });
    });

    describe('anyCluster', () => {
        it('calls the callback for each cluster and rejects if it throws', async () => {
            manager.init(createCluster());
            const fn = jest.fn();

            await manager.anyCluster(fn);
            expect(fn.mock.calls).toEqual([[manager.clusters[0]]]);

            const failing = manager.anyCluster(() => {
                throw new Error('no');
            });
            await expect(failing).rejects.toThrow('no');
        });
    });

    describe('stats', () => {
        it('nests dotted counters and counts wakeups', () => {
            fake.listener.counters = { ups: 2, 'rejected.interval': 1, 'rejected.name': 0 };
            fake.listener.wake();

            expect(manager.stats()).toEqual({
                brokers: {},
                calls: {},
                queues: {},
                failures: { interruptedSubscriptions: 0, events: 0, messages: 0, tooLarge: 0 },
                outbox: { bytes: 0, evicted: 0, messages: 0, redelivered: 0, refused: 0 },
                discovery: {
                    added: 0,
                    removed: 0,
                    ups: 2,
                    rejected: { interval: 1, name: 0 },
                    rejectedFrom: '10.0.0.9:5000',
                    wakeups: 1,
                },
            });
        });

        it('returns a copy of the final values after destroy()', async () => {
            fake.listener.counters = { ups: 2, 'rejected.name': 3 };
            await manager.destroy();

            manager.stats().discovery.rejected.name = 7;
            expect(manager.stats().discovery).toMatchObject({ ups: 2, rejected: { name: 3 } });
        });
    });
});
