'use strict';

const {
    CLIENT,
    aPacket,
    advance,
    isPending,
    keepRunning,
    setUp,
    settle,
    startQueue,
} = require('./setup.js');

const AT_LEAST_ONCE = { atLeastOnce: true };

/** Lets a shutdown take every step that it can, and resolves with whether it's still pending. */
async function isStillPending(shutdown) {
    const outcome = shutdown.catch(() => {});

    for (let step = 0; step < 4; step += 1) {
        await settle();
    }
    return isPending(outcome);
}

/** Like `startQueue`, with one handler running until `finish()`. */
async function startBusyQueue() {
    const context = await startQueue({}, AT_LEAST_ONCE);
    const finish = keepRunning(context.handler);

    await context.native.deliver([aPacket()]);
    return { ...context, finish };
}

describe('manager.shutdown()', () => {
    it('stops reading, waits for handlers, flushes, and then destroys everything', async () => {
        const { finish, manager, native } = await startBusyQueue();
        const onClose = jest.fn();

        expect(manager.on('close', onClose).isReady).toBe(true);
        native.stall('flush');
        const shutdown = manager.shutdown();

        expect([manager.isReady, native.requests.closeReceiver.length]).toEqual([false, 1]);
        expect(manager.shutdown()).toBe(shutdown);
        expect([await isStillPending(shutdown), native.requests.flush]).toEqual([true, []]);

        await finish();
        expect([await isStillPending(shutdown), native.requests.closeSender]).toEqual([true, []]);
        expect(native.outcomes).toMatchObject([{ outcome: 'finished' }]);

        await native.finish('flush');
        await shutdown;
        expect([native.close.mock.calls.length, onClose.mock.calls.length]).toEqual([1, 1]);
        expect(manager.shutdown()).toBe(shutdown);
    });

    it('lets a handler start a client and get replies, but no queue take more work', async () => {
        const { createQueue, finish, manager, native, queue } = await startBusyQueue();
        const shutdown = manager.shutdown();
        const onReply = jest.fn();

        await queue.start();
        await createQueue({ name: 'Late' }).on('message', jest.fn()).send('Other', {});
        await createQueue({ name: CLIENT }).on('message', onReply).start();
        await manager.ready();
        await native.deliverReplies([aPacket({ message: { to: 'call' } })]);
        expect(native.requests.read.map(read => read.queue)).toEqual(['imq:Work', `imq:${CLIENT}`]);
        expect(onReply).toHaveBeenCalledTimes(1);

        await finish();
        expect(await isStillPending(shutdown)).toBe(false);
        expect(native.requests.closeSender).toHaveLength(3);
    });

    it('keeps subscriptions for running handlers, and then waits for event handlers', async () => {
        const { finish, manager, native, queue } = await startBusyQueue();
        const onEvent = jest.fn();
        const finishEvent = keepRunning(onEvent);

        await queue.subscribe('News', onEvent);
        const shutdown = manager.shutdown();

        await isStillPending(shutdown);
        expect(native.requests.closeReceiver).toHaveLength(1);
        await native.deliverEvent('{}');
        await finish();
        expect(await isStillPending(shutdown)).toBe(true);
        expect(native.requests.closeReceiver).toHaveLength(2);
        await finishEvent();
        expect(await isStillPending(shutdown)).toBe(false);
    });

    it('waits for the handlers of a queue and a manager that were already destroyed', async () => {
        const { finish, manager, queue } = await startBusyQueue();

        await Promise.all([queue.destroy(), manager.destroy()]);
        const shutdown = manager.shutdown();

        expect(await isStillPending(shutdown)).toBe(true);
        await finish();
        expect(await isStillPending(shutdown)).toBe(false);
    });

    it.each(['flush', 'closeSender'])('rejects if a message fails during %s', async request => {
        const { manager, native, queue } = await startQueue();

        await queue.send('Other', {});
        native.stall(request);
        const shutdown = manager.shutdown();

        await isStillPending(shutdown);
        await native.fail(native.sent);
        await native.finish(request);
        await expect(shutdown).rejects.toThrow('1 of the messages failed');
        expect([native.close.mock.calls.length, manager.listening]).toEqual([1, false]);
    });

    it('rejects if an event is still unconfirmed when the transport closes', async () => {
        const { manager, native, queue } = await startQueue();

        native.stall('publish', 'shutDown');
        queue.publish({});
        const shutdown = manager.shutdown();

        await isStillPending(shutdown);
        await native.emit('onLog', 'error', 'publishFailed', '', 'unconfirmed', 1);
        await native.finish('shutDown');
        await expect(shutdown).rejects.toThrow('1 of the events failed');
    });

    it('closes the transport as an exit does if the signal aborts, and counts what is left', async () => {
        const { finish, manager, native, queue } = await startBusyQueue();
        const controller = new AbortController();

        native.stall('closeReceiver', 'closeSender');
        const shutdown = manager.shutdown({ signal: controller.signal });

        controller.abort('the reason');
        expect(await isStillPending(shutdown)).toBe(false);
        await expect(shutdown).rejects.toMatchObject({
            cause: 'the reason',
            code: 'ABORT_ERR',
            message: 'shutdown() was aborted with 1 unfinished message',
            name: 'AbortError',
            unfinished: 1,
        });
        expect(native.requests.shutDown).toMatchObject([{ limit: 1000 }]);
        // Nothing that comes later hangs or closes it again.
        await finish();
        expect(await isPending(queue.destroy())).toBe(false);
        expect([native.close.mock.calls.length, manager.listening]).toEqual([1, false]);
    });

    it('cuts the last wait for a broker short if the signal aborts', async () => {
        const { manager, native } = await startQueue();
        const controller = new AbortController();

        native.stall('shutDown');
        const shutdown = manager.shutdown({ signal: controller.signal });

        await isStillPending(shutdown);
        controller.abort();
        await isStillPending(shutdown);
        expect(native.requests.shutDown).toMatchObject([{ limit: 5000 }, { limit: 1000 }]);
        await native.finish('shutDown');
        await expect(shutdown).rejects.toMatchObject({ unfinished: 0 });
    });

    it('makes start() and subscribe() do nothing on a queue that it has ended', async () => {
        const { manager, natives, queue } = await startQueue();

        await manager.shutdown();
        expect(await queue.start()).toBe(queue);
        await queue.subscribe('News', jest.fn());
        expect(natives).toHaveLength(1);
    });

    it('ignores a message that failed before it began', async () => {
        const { manager, native, queue } = await startQueue();

        await queue.send('Other', {});
        await native.fail(native.sent);
        await expect(manager.shutdown()).resolves.toBeUndefined();
    });

    it('keeps a subscription for the event handlers that were running, but not for later ones', async () => {
        const { manager, native, queue } = await startQueue();
        const onEvent = jest.fn();
        const [finishEarly, finishLate] = [keepRunning(onEvent), keepRunning(onEvent)];

        await queue.subscribe('News', onEvent);
        await native.deliverEvent('1');
        const shutdown = manager.shutdown();

        await isStillPending(shutdown);
        await native.deliverEvent('2');
        expect(native.requests.closeReceiver).toHaveLength(1);
        await finishEarly();
        expect([await isStillPending(shutdown), native.requests.closeReceiver.length]).toEqual([
            true,
            2,
        ]);
        await finishLate();
        expect(await isStillPending(shutdown)).toBe(false);
        expect(native.requests.flush).toMatchObject([{ isFinal: true }]);
    });

    it('ends an "await using" block, unless the block has already seen it fail', async () => {
        for (const isExplicit of [false, true]) {
            const { manager, native, queue } = await startQueue();

            await queue.send('Other', {});
            native.stall('flush');
            const shutdown = isExplicit && manager.shutdown().catch(() => {});
            const disposed = manager[Symbol.asyncDispose]().then(
                () => false,
                () => true,
            );

            await settle();
            await native.fail(native.sent);
            await native.finish('flush');
            await shutdown;
            expect([await disposed, native.close.mock.calls.length]).toEqual([!isExplicit, 1]);
        }
    });

    it('resolves without queues, and lets a later queue restart the manager', async () => {
        const { createQueue, manager, natives } = setUp();
        const first = manager.shutdown();

        await first;
        const started = createQueue().on('message', jest.fn()).start();

        await advance(2000);
        await started;
        expect(natives[0].requests.read).toHaveLength(1);
        const second = manager.shutdown();

        expect(second).not.toBe(first);
        expect(await isStillPending(second)).toBe(false);
    });

    it.each([
        [
            { discoveryOnly: true },
            {},
            'shutdown() is not available: the manager is in discovery-only',
        ],
        [{}, { signal: 20_000 }, 'option "signal" must be an AbortSignal'],
    ])(
        'rejects with options %j and argument %j, and does nothing',
        async (options, given, text) => {
            const { manager } = setUp(options);

            await expect(manager.shutdown(given)).rejects.toThrow(text);
            expect(manager.listening).toBe(true);
        },
    );
});
