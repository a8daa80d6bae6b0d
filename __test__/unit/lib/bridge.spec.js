'use strict';

const { DeferredNotifications } = require('../../../lib/native/deferred-notifications.js');
const {
    aServer,
    createCluster,
    createFakePackage,
    settle,
} = require('../../support/fake-package.js');

describe('the native environment', () => {
    let fake;

    beforeEach(() => {
        fake = createFakePackage();
    });

    it('is shared between managers, and closes with the last one', async () => {
        const managers = [fake.createManager(), fake.createManager()];
        expect(fake.binding.environments).toHaveLength(1);

        await managers[0].destroy();
        expect(fake.environment.calls).not.toContain('close');

        await managers[1].destroy();
        expect(fake.environment.calls.at(-1)).toBe('close');
    });

    it('ignores a wakeup after it has closed', async () => {
        const manager = fake.createManager();
        const { listener } = fake;
        await manager.destroy();

        expect(() => listener.wake()).not.toThrow();
    });

    it('still notifies the other managers if one throws', async () => {
        const managers = [fake.createManager(), fake.createManager()];
        const clusters = managers.map(manager => manager.init(createCluster()));
        const nextTick = jest.spyOn(process, 'nextTick').mockImplementation(() => {});
        const [failing, listener] = fake.binding.listeners;
        jest.spyOn(failing, 'takeNotifications').mockImplementationOnce(() => {
            throw new Error('on purpose');
        });
        listener.adds(aServer(1)).wake();
        const [[rethrow]] = nextTick.mock.calls;
        nextTick.mockRestore();

        expect(clusters[1].servers).toHaveLength(1);
        expect(rethrow).toThrow('on purpose');
        await Promise.all(managers.map(manager => manager.destroy()));
    });

    it('defers a backlog to the next event loop turn, however many wakeups arrive', async () => {
        const manager = fake.createManager();
        const cluster = manager.init(createCluster());

        await settle();
        fake.listener.adds(...Array.from({ length: 300 }, (_, index) => aServer(index)));
        fake.listener.wake().wake();
        expect(cluster.servers).toHaveLength(256);
        await settle();
        expect(cluster.servers).toHaveLength(300);
        await manager.destroy();
    });

    it("finishes one manager's backlog even if the next one has none", async () => {
        const busy = fake.createManager();
        const { listener } = fake;
        const idle = fake.createManager();
        const onAdd = jest.fn();

        busy.on('add', onAdd);
        listener.adds(...Array.from({ length: 257 }, (_, index) => aServer(index))).wake();
        await settle();

        expect(onAdd).toHaveBeenCalledTimes(257);
        await Promise.all([busy.destroy(), idle.destroy()]);
    });

    it.each([
        ['InvalidArg', 'RangeError'],
        ['GenericFailure', 'Error'],
    ])('rethrows a native %s as %s', (code, name) => {
        const cause = { code, message: 'failed' };

        fake.binding.startError = cause;

        expect(() => fake.createManager()).toThrow(
            expect.objectContaining({ cause, message: 'failed', name }),
        );
    });

    describe('a manager', () => {
        it('keeps the process alive until destroy() or unref()', async () => {
            const [first, second] = [fake.createManager(), fake.createManager()];
            const { environment } = fake;
            expect(environment.isReferenced).toBe(true);

            first.unref();
            expect(environment.isReferenced).toBe(true);

            second.unref();
            expect(environment.isReferenced).toBe(false);

            expect(first.ref()).toBe(first);
            expect(environment.isReferenced).toBe(true);

            await first.destroy();
            expect(environment.isReferenced).toBe(false);
            await second.destroy();
        });

        it.each(['unref', 'ref'])('remembers %s() across a restart', async state => {
            const manager = fake.createManager().unref().ref()[state]();
            await manager.destroy();
            manager.init(createCluster());

            expect(fake.environment.isReferenced).toBe(state === 'ref');
            await manager.destroy();
        });

        it('honors an unref() call made between destroy() and a restart', async () => {
            const manager = fake.createManager();
            await manager.destroy();
            expect(manager.unref()).toBe(manager);

            manager.init(createCluster());
            expect(fake.environment.isReferenced).toBe(false);
            await manager.destroy();
        });
    });
});

describe('DeferredNotifications', () => {
    it('delivers each notification once and in order, even if a handler throws or reenters', () => {
        const notifications = new DeferredNotifications();
        const delivered = [];
        const notify = notifications.defer(action => {
            delivered.push(action);
            if (action === 'throw') {
                throw new Error('on purpose');
            }
            if (action === 'reenter') {
                notifications.deliver();
            }
        });

        ['throw', 'reenter', 'last'].forEach(action => notify(action));
        expect(delivered).toEqual([]);
        expect(() => notifications.deliver()).toThrow('on purpose');
        notifications.deliver();
        expect(delivered).toEqual(['throw', 'reenter', 'last']);
    });
});
