'use strict';

const { DeferredNotifications } = require('../../../lib/native/deferred-notifications.js');
const { aServer, createCluster, createHarness, settle } = require('../../support/fake-package.js');

describe('the native environment', () => {
    let harness;

    beforeEach(() => {
        harness = createHarness();
    });

    it('is shared between managers, and closes with the last one', async () => {
        const managers = [harness.createManager(), harness.createManager()];
        expect(harness.binding.environments).toHaveLength(1);

        await managers[0].destroy();
        expect(harness.environment.calls).not.toContain('close');

        await managers[1].destroy();
        expect(harness.environment.calls.at(-1)).toBe('close');
    });

    it('ignores a wakeup after it has closed', async () => {
        const manager = harness.createManager();
        const { listener } = harness;
        await manager.destroy();

        expect(() => listener.wake()).not.toThrow();
    });

    it('still notifies the other managers if one throws', async () => {
        const managers = [harness.createManager(), harness.createManager()];
        const clusters = managers.map(manager => manager.init(createCluster()));
        const nextTick = jest.spyOn(process, 'nextTick').mockImplementation(() => {});
        const [failing, listener] = harness.binding.listeners;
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
        const manager = harness.createManager();
        const cluster = manager.init(createCluster());

        await settle();
        harness.listener.adds(...Array.from({ length: 300 }, (_, index) => aServer(index)));
        harness.listener.wake().wake();
        expect(cluster.servers).toHaveLength(256);
        await settle();
        expect(cluster.servers).toHaveLength(300);
        await manager.destroy();
    });

    it("finishes one manager's backlog even if the next one has none", async () => {
        const busy = harness.createManager();
        const { listener } = harness;
        const idle = harness.createManager();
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

        harness.binding.startError = cause;

        expect(() => harness.createManager()).toThrow(
            expect.objectContaining({ cause, message: 'failed', name }),
        );
    });

    describe('a manager', () => {
        it('keeps the process alive until destroy() or unref()', async () => {
            const [first, second] = [harness.createManager(), harness.createManager()];
            const { environment } = harness;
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
            const manager = harness.createManager().unref().ref()[state]();
            await manager.destroy();
            manager.init(createCluster());

            expect(harness.environment.isReferenced).toBe(state === 'ref');
            await manager.destroy();
        });

        it('honors an unref() call made between destroy() and a restart', async () => {
            const manager = harness.createManager();
            await manager.destroy();
            expect(manager.unref()).toBe(manager);

            manager.init(createCluster());
            expect(harness.environment.isReferenced).toBe(false);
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
