'use strict';

const { createFakePackage, settle } = require('../../support/fake-package.js');

describe('Announcer', () => {
    let fake;
    let announcer;

    beforeEach(() => {
        fake = createFakePackage();
        announcer = fake.createAnnouncer({ id: 'id-1', name: 'test' });
    });

    const announced = () => fake.announcer.logs('info', 'announceStarted', 'started').wake();
    const stopped = () => fake.announcer.logs('info', 'announceStopped', 'stopped').wake();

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
        expect(fake.binding.announcers).toHaveLength(0);
        return announcer.stop();
    });

    it('resolves start() once the first heartbeat is sent', async () => {
        const started = announcer.start();
        expect(await isSettled(started)).toBe(false);

        announced();
        expect(await started).toBe(announcer);
    });

    it('rejects start() if the addon throws, and can be started again', async () => {
        fake.binding.startError = new Error('no thread');
        await expect(announcer.start()).rejects.toThrow('no thread');

        fake.binding.startError = undefined;
        const started = announcer.start();
        announced();
        await started;
    });

    it('creates one native announcer, however many times it is started', async () => {
        const started = [announcer.start(), announcer.start()];
        announced();
        await Promise.all([...started, announcer.start()]);

        expect(fake.binding.announcers).toHaveLength(1);
    });

    it('stops at the end of an "await using" block', async () => {
        announcer.start();
        announced();
        const disposed = announcer[Symbol.asyncDispose]();
        stopped();
        await disposed;
        expect(fake.announcer.calls).toEqual(['stop', 'close']);
    });

    it('resolves stop() once "down" is sent', async () => {
        announcer.start();
        const stopping = [announcer.stop(), announcer.stop()];
        expect(await isSettled(stopping[0])).toBe(false);
        expect(fake.announcer.calls).toEqual(['stop']);

        stopped();
        await Promise.all([...stopping, announcer.stop()]);
        expect(fake.announcer.calls).toEqual(['stop', 'close']);
    });

    it('resolves start() if it is stopped before the first heartbeat', async () => {
        const started = announcer.start();
        announcer.stop();
        stopped();

        await started;
    });

    it('resolves start() after a failed heartbeat, but not when its keys load', async () => {
        const started = announcer.start();

        fake.announcer.logs('info', 'keysLoaded', 'loaded').wake();
        expect(await isSettled(started)).toBe(false);
        fake.announcer.logs('warn', 'announceFailed', 'failed').wake();
        expect(await isSettled(started)).toBe(true);
    });

    it('closes on abort() without sending "down"', async () => {
        const started = announcer.start();

        announcer.abort();
        expect(fake.announcer.calls).toEqual(['close']);
        expect(fake.environment.isReferenced).toBe(false);
        expect(await isSettled(started)).toBe(true);
    });

    it('keeps its ID when restarted', async () => {
        announcer.start();
        announcer.stop();
        const restarted = announcer.start();
        expect(fake.binding.announcers).toHaveLength(1);

        stopped();
        await settle();
        expect(fake.binding.announcers).toHaveLength(2);
        expect(fake.announcer.options.id).toBe('id-1');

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
        expect(fake.binding.announcers).toHaveLength(1);
    });

    it('cancels a pending restart on abort()', async () => {
        announcer.start();
        const pending = [announcer.stop(), announcer.start()];

        announcer.abort();

        expect(await isSettled(Promise.all(pending))).toBe(true);
        expect(fake.binding.announcers).toHaveLength(1);
    });

    it('waits for a new heartbeat after a restart, and can be stopped again', async () => {
        for (let run = 0; run < 2; run += 1) {
            expect(await isSettled(announcer.start())).toBe(false);
            announced();
            expect(await isSettled(announcer.stop())).toBe(false);
            stopped();
            expect(fake.announcer.calls).toEqual(['stop', 'close']);
        }
    });

    it('logs a failed heartbeat with its address', () => {
        announcer.start();
        fake.announcer.logs('warn', 'announceFailed', 'no route').wake();

        expect(fake.logger.warn.mock.calls).toEqual([
            ['Announcer 10.0.0.1:6379: no route [announceFailed]'],
        ]);
    });

    it('keeps the process alive again after ref()', () => {
        announcer.unref().start();
        announced();
        announcer.ref();

        expect(fake.environment.isReferenced).toBe(true);
    });

    it('keeps the process alive while running, unless unref() is called', async () => {
        announcer.start();
        announced();
        expect(fake.environment.isReferenced).toBe(true);

        expect(announcer.unref()).toBe(announcer);
        expect(fake.environment.isReferenced).toBe(false);

        announcer.ref().stop();
        stopped();
        expect(fake.environment.isReferenced).toBe(false);
        expect(fake.environment.calls.at(-1)).toBe('close');
    });

    it('keeps the process alive during start() and stop(), even after unref()', () => {
        announcer.unref().start();
        expect(fake.environment.isReferenced).toBe(true);
        announced();
        expect(fake.environment.isReferenced).toBe(false);

        announcer.stop();
        expect(fake.environment.isReferenced).toBe(true);
        stopped();
        expect(fake.environment.isReferenced).toBe(false);
    });

    it('shares its native environment with managers', async () => {
        const manager = fake.createManager();
        announcer.start();
        announcer.stop();
        stopped();

        expect(fake.binding.environments).toHaveLength(1);
        expect(fake.environment.calls).not.toContain('close');
        await manager.destroy();
    });
});

it.each(['plain', 'tls'])('an announcer can advertise a %s broker', transport => {
    const fake = createFakePackage();
    const announcer = fake.createAnnouncer({ transport });

    announcer.start();
    announcer.abort();
    expect(fake.announcer.options.transport).toBe(transport);
});
