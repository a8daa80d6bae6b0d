'use strict';

const { createHarness, settle } = require('../../support/fake-package.js');

describe('Announcer', () => {
    let harness;
    let announcer;

    beforeEach(() => {
        harness = createHarness();
        announcer = harness.createAnnouncer({ id: 'id-1', name: 'test' });
    });

    const announced = () => harness.announcer.logs('info', 'announceStarted', 'started').wake();
    const stopped = () => harness.announcer.logs('info', 'announceStopped', 'stopped').wake();

    async function isSettled(promise) {
        let settled = false;
        promise.then(() => {
            settled = true;
        });
        await settle();
        return settled;
    }

    it('exposes its host, port, ID and name', () => {
        const { host, port, id, name } = announcer;
        expect([host, port, id, name]).toEqual(['10.0.0.1', 6379, 'id-1', 'test']);
    });

    it('announces nothing until it is started', () => {
        expect(harness.binding.announcers).toHaveLength(0);
        return announcer.stop();
    });

    it('resolves start() once the first heartbeat is sent', async () => {
        const started = announcer.start();
        expect(await isSettled(started)).toBe(false);

        announced();
        expect(await started).toBe(announcer);
    });

    it('rejects start() if the addon throws, and can be started again', async () => {
        harness.binding.startError = new Error('no thread');
        await expect(announcer.start()).rejects.toThrow('no thread');

        harness.binding.startError = undefined;
        const started = announcer.start();
        announced();
        await started;
    });

    it('creates one native announcer, however many times it is started', async () => {
        const started = [announcer.start(), announcer.start()];
        announced();
        await Promise.all([...started, announcer.start()]);

        expect(harness.binding.announcers).toHaveLength(1);
    });

    it('stops at the end of an "await using" block', async () => {
        announcer.start();
        announced();
        const disposed = announcer[Symbol.asyncDispose]();
        stopped();
        await disposed;
        expect(harness.announcer.calls).toEqual(['stop', 'close']);
    });

    it('resolves stop() once "down" is sent', async () => {
        announcer.start();
        const stopping = [announcer.stop(), announcer.stop()];
        expect(await isSettled(stopping[0])).toBe(false);
        expect(harness.announcer.calls).toEqual(['stop']);

        stopped();
        await Promise.all([...stopping, announcer.stop()]);
        expect(harness.announcer.calls).toEqual(['stop', 'close']);
    });

    it('resolves start() if it is stopped before the first heartbeat', async () => {
        const started = announcer.start();
        announcer.stop();
        stopped();

        await started;
    });

    it('resolves start() after a failed heartbeat, but not when its keys load', async () => {
        const started = announcer.start();

        harness.announcer.logs('info', 'keysLoaded', 'loaded').wake();
        expect(await isSettled(started)).toBe(false);
        harness.announcer.logs('warn', 'announceFailed', 'failed').wake();
        expect(await isSettled(started)).toBe(true);
    });

    it('closes on abort() without sending "down"', async () => {
        const started = announcer.start();

        announcer.abort();
        expect(harness.announcer.calls).toEqual(['close']);
        expect(harness.environment.isReferenced).toBe(false);
        expect(await isSettled(started)).toBe(true);
    });

    it('keeps its ID when restarted', async () => {
        announcer.start();
        announcer.stop();
        const restarted = announcer.start();
        expect(harness.binding.announcers).toHaveLength(1);

        stopped();
        await settle();
        expect(harness.binding.announcers).toHaveLength(2);
        expect(harness.announcer.options.id).toBe('id-1');

        announced();
        await restarted;
    });

    it('stays stopped if stop() was the last call', async () => {
        announcer.start();
        announcer.stop();
        const restarted = announcer.start();
        const stopping = announcer.stop();

        stopped();
        await Promise.all([restarted, stopping]);
        expect(harness.binding.announcers).toHaveLength(1);
    });

    it('cancels a pending restart on abort()', async () => {
        announcer.start();
        const pending = [announcer.stop(), announcer.start()];

        announcer.abort();

        expect(await isSettled(Promise.all(pending))).toBe(true);
        expect(harness.binding.announcers).toHaveLength(1);
    });

    it('waits for a new heartbeat after a restart, and can be stopped again', async () => {
        for (let run = 0; run < 2; run += 1) {
            expect(await isSettled(announcer.start())).toBe(false);
            announced();
            expect(await isSettled(announcer.stop())).toBe(false);
            stopped();
            expect(harness.announcer.calls).toEqual(['stop', 'close']);
        }
    });

    it('logs a failed heartbeat with its address', () => {
        announcer.start();
        harness.announcer.logs('warn', 'announceFailed', 'no route').wake();

        expect(harness.logger.warn.mock.calls).toEqual([
            ['Announcer 10.0.0.1:6379: no route [announceFailed]'],
        ]);
    });

    it('keeps the process alive again after ref()', () => {
        announcer.unref().start();
        announced();
        announcer.ref();

        expect(harness.environment.isReferenced).toBe(true);
    });

    it('keeps the process alive while running, unless unref() is called', async () => {
        announcer.start();
        announced();
        expect(harness.environment.isReferenced).toBe(true);

        expect(announcer.unref()).toBe(announcer);
        expect(harness.environment.isReferenced).toBe(false);

        announcer.ref().stop();
        stopped();
        expect(harness.environment.isReferenced).toBe(false);
        expect(harness.environment.calls.at(-1)).toBe('close');
    });

    it('keeps the process alive during start() and stop(), even after unref()', () => {
        announcer.unref().start();
        expect(harness.environment.isReferenced).toBe(true);
        announced();
        expect(harness.environment.isReferenced).toBe(false);

        announcer.stop();
        expect(harness.environment.isReferenced).toBe(true);
        stopped();
        expect(harness.environment.isReferenced).toBe(false);
    });

    it('shares its native environment with managers', async () => {
        const manager = harness.createManager();
        announcer.start();
        announcer.stop();
        stopped();

        expect(harness.binding.environments).toHaveLength(1);
        expect(harness.environment.calls).not.toContain('close');
        await manager.destroy();
    });
});

it.each(['plain', 'tls'])('an announcer can advertise a %s broker', transport => {
    const harness = createHarness();
    const announcer = harness.createAnnouncer({ transport });

    announcer.start();
    announcer.abort();
    expect(harness.announcer.options.transport).toBe(transport);
});
