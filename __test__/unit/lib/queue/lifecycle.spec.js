'use strict';

const {
    CLIENT,
    DISCOVERY_MS,
    ENDPOINT,
    aPacket,
    advance,
    isPending,
    keepRunning,
    setUp,
    settle,
    startQueue,
} = require('./setup.js');
const { aServer } = require('../../../support/fake-package.js');
const { signal } = require('../fake-process.js');

describe('start and stop', () => {
    it('start() rejects if the queue has no name', async () => {
        await expect(setUp().createQueue({ name: '' }).start()).rejects.toThrow(TypeError);
    });

    it.each(['connect', 'read'])('start() waits for the transport to %s', async request => {
        const { createQueue, native } = await startQueue();
        const queue = createQueue();

        native.stall(request);
        if (request === 'read') {
            queue.on('message', jest.fn());
        }
        const starting = queue.start();

        expect(await isPending(starting)).toBe(true);
        await native.finish(request);
        expect(await starting).toBe(queue);
    });

    it('starting or destroying twice has no extra effect', async () => {
        const { native, queue } = await startQueue();

        await queue.start();
        await Promise.all([queue.destroy(), queue.destroy()]);
        expect(native.requests.read).toMatchObject([{ queue: 'imq:Work' }]);
        expect(native.close).toHaveBeenCalledTimes(1);
    });

    it.each([
        ['removeAllListeners("message")', ['message']],
        ['removeAllListeners()', []],
    ])('%s pauses reading until a listener is added', async (_, args) => {
        const { handler, native, queue } = await startQueue();
        const { closeReceiver, read } = native.requests;

        queue.removeAllListeners(...args);
        await settle();
        expect(closeReceiver).toMatchObject([{ receiver: read[0].receiver }]);
        queue.on('message', handler);
        await settle();
        expect(read).toHaveLength(2);
    });

    it('send() starts a new queue, but not a stopped one', async () => {
        const { createQueue, natives } = setUp();
        const queue = createQueue().on('message', jest.fn());

        await settle();
        expect(natives).toEqual([]);
        await queue.send('Other', {});
        expect(natives[0].requests.read).toHaveLength(1);
        await queue.stop();
        await queue.send('Other', {});
        expect(natives[0].requests.read).toHaveLength(1);
    });

    it('stop() waits for the old reader to close, without affecting a restarted queue', async () => {
        const { handler, native, queue } = await startQueue();

        native.stall('closeReceiver');
        const stopping = queue.stop();

        await queue.start();
        expect(await isPending(stopping)).toBe(true);
        await native.finish('closeReceiver');
        expect(await stopping).toBe(queue);
        await native.deliver([aPacket()]);
        expect(handler).toHaveBeenCalledTimes(1);
    });
});

describe('destroy', () => {
    it('closes the reader, flushes and shuts down, one step at a time', async () => {
        const { native, queue } = await startQueue();
        const steps = ['closeReceiver', 'closeSender', 'shutDown'];

        native.stall(...steps);
        const destroying = queue.destroy();

        for (const step of steps) {
            expect(await isPending(destroying)).toBe(true);
            expect(steps.findLast(name => native.requests[name].length > 0)).toBe(step);
            expect(native.close).not.toHaveBeenCalled();
            await native.finish(step);
        }
        await destroying;
        expect(native.requests.shutDown).toMatchObject([{ limit: 5000 }]);
        expect(native.environment.calls).toContain('close');
        expect(['exit', 'SIGTERM'].flatMap(name => process.listeners(name))).toEqual([]);
    });

    it('gives up on its reader after IMQ_WRITE_FLUSH_TIMEOUT, and closes in the background', async () => {
        process.env.IMQ_WRITE_FLUSH_TIMEOUT = '2000';
        const { logged, native, queue } = await startQueue();

        native.stall('closeReceiver', 'shutDown');
        const destroying = queue.destroy();

        await advance(1999);
        expect(await isPending(destroying)).toBe(true);
        await advance(1);
        expect(await isPending(destroying)).toBe(false);
        expect(logged('warn', 'destroyTimeout')).toEqual([]);
        expect(native.requests.shutDown).toMatchObject([{ limit: 1000 }]);
        await native.finish('shutDown');
        expect(native.close).toHaveBeenCalled();
    });

    it.each([
        ['90000', 90_000],
        ['0', 300],
        ['', 0],
    ])(
        'with IMQ_WRITE_FLUSH_TIMEOUT=%s, gives its messages a grace of %i ms',
        async (value, grace) => {
            process.env.IMQ_WRITE_FLUSH_TIMEOUT = value;
            const { native, queue } = await startQueue();

            await queue.destroy();
            expect(native.requests.closeSender).toMatchObject([{ grace }]);
            expect(native.requests.shutDown).toMatchObject([{ limit: 5000 }]);
        },
    );

    it('flushes only its own messages, and leaves a shared transport open', async () => {
        const { createQueue, native, queue } = await startQueue();

        await queue.send('Mine', {});
        await createQueue().send('Theirs', {});
        await queue.destroy();
        const [{ sender }] = native.requests.closeSender;

        expect(native.sent.filter(sent => sent.sender === sender)).toMatchObject([
            { key: 'imq:Mine' },
        ]);
        expect(native.requests.shutDown).toEqual([]);
    });

    it("isn't undone by a later stop()", async () => {
        const { handler, native, queue } = await startQueue({ safeDelivery: true });
        const finish = keepRunning(handler);

        await native.deliver([aPacket()]);
        await queue.destroy();
        await queue.stop();
        await finish();
        expect(native.outcomes).toMatchObject([{ outcome: 'finishedAfterDestroy' }]);
    });

    it('still sends later messages, then closes the transport a second after flushing', async () => {
        const { natives, queue } = await startQueue();

        await queue.destroy();
        queue.send('Other', {});
        const [, native] = natives;

        native.stall('closeSender');
        await queue.send('Other', {});
        await advance(5000);
        expect(native.sent).toHaveLength(2);
        expect(native.environment.isReferenced).toBe(true);
        expect(process.listenerCount('SIGTERM')).toBe(1);

        await native.finish('closeSender');
        await advance(999);
        expect(native.environment.isReferenced).toBe(false);
        expect(native.close).not.toHaveBeenCalled();
        await advance(1);
        expect(native.close).toHaveBeenCalled();
    });
});

describe('clear and queueLength', () => {
    it('clear() stays in order with sent messages', async () => {
        const { native, queue } = await startQueue();

        await Promise.all([queue.clear(), queue.send('Work', {})]);
        expect(native.requests.clear[0].id).toBeLessThan(native.sent[0].seq);
    });

    it('clear() keeps the transport open until it is done', async () => {
        const { native, queue } = await startQueue();

        native.stall('clear');
        const clearing = queue.clear();

        await queue.destroy();
        expect(await isPending(clearing)).toBe(true);
        expect(native.close).not.toHaveBeenCalled();
        await native.finish('clear');
        expect(await clearing).toBe(queue);
        expect(native.requests.clear).toMatchObject([{ queue: 'imq:Work' }]);
    });

    it.each([
        [7, 7],
        [0, 1],
    ])(
        'if the last length was %d and no broker replies, queueLength() returns %d',
        async (length, guess) => {
            const { logged, native, queue } = await startQueue();

            native.stall('queueLength');
            const known = queue.queueLength();

            await native.finish('queueLength', length);
            const unknown = queue.queueLength();

            await native.reject('queueLength', 'ERR_NO_BROKER');
            expect([await known, await unknown]).toEqual([length, guess]);
            expect(native.requests.queueLength[0].queue).toBe('imq:Work');
            expect(logged('warn', 'lengthUnknown')).toHaveLength(1);
        },
    );
});

describe('availability', () => {
    it("is assumed for two seconds after start(), then reflects the transport's state", async () => {
        await advance(5000);
        const { native, queue } = await startQueue();

        await advance(1999 - DISCOVERY_MS);
        expect(queue.available).toBe(true);
        await advance(1);
        expect(queue.available).toBe(false);
        for (const isAvailable of [true, false]) {
            await native.emit('onAvailable', isAvailable);
            expect(queue.available).toBe(isAvailable);
        }
    });

    it('before start(), depends on whether any broker is known', () => {
        const { createQueue, listener } = setUp();
        const queue = createQueue();

        expect(queue.available).toBe(true);
        listener.reports('remove', aServer(), 'leaving').wake();
        expect(queue.available).toBe(false);
    });
});

it('an open queue keeps the process alive until its last broker has left and disconnected', async () => {
    const { listener, native } = await startQueue();

    await native.emit('onLost', ENDPOINT);
    listener.reports('remove', aServer(), 'lapsed').wake();
    expect(native.environment.isReferenced).toBe(true);
    await native.emit('onLost', ENDPOINT);
    expect(native.environment.isReferenced).toBe(false);
    listener.adds(aServer()).wake();
    expect(native.environment.isReferenced).toBe(true);
});

describe('on a signal', () => {
    it('a queue stops reading, lets its handlers finish and closes', async () => {
        const { handler, native } = await startQueue({ safeDelivery: true });
        const finish = keepRunning(handler);

        await native.deliver([aPacket()]);
        await signal();
        await advance(100);
        expect(native.requests.closeReceiver).toHaveLength(1);
        await finish();
        await advance(100);
        expect(native.outcomes).toMatchObject([{ outcome: 'finished' }]);
        expect(native.close).toHaveBeenCalled();
        expect(process.exit.mock.calls).toEqual([[undefined]]);
    });

    it.each([
        ['one second to finish by default', '', 1000],
        ['as long to finish as IMQ_SHUTDOWN_TIMEOUT allows', '3000', 3000],
    ])('handlers get %s', async (_, variable, ms) => {
        process.env.IMQ_SHUTDOWN_TIMEOUT = variable;
        const { handler, native } = await startQueue();

        keepRunning(handler);
        await native.deliver([aPacket()]);
        await signal();
        await advance(ms - 1);
        expect(process.exit).not.toHaveBeenCalled();
        await advance(50);
        expect(process.exit).toHaveBeenCalled();
    });

    it.each([0, 1])(
        'the shutdown fails only if a message fails during it (%d failed)',
        async count => {
            const { logged, native, queue } = await startQueue();

            await Promise.all([queue.send('Before', {}), queue.send('During', {})]);
            await native.fail([native.sent[0]]);
            native.stall('closeSender');
            await signal();
            await (count > 0 ? native.fail([native.sent[1]]) : settle());
            await native.finish('closeSender');
            expect(process.exit.mock.calls).toEqual([[count > 0 ? 1 : undefined]]);
            expect(logged('error', 'sendFailed')).toHaveLength(1 + count);
        },
    );

    it.each([
        ['a queue that is still started warns', 'Work', 'start', 1],
        ['a stopped queue stays quiet', 'Work', 'stop', 0],
        ["an rpc client's queue stays quiet", CLIENT, 'start', 0],
    ])("%s if the signal's other listener does nothing", async (_, name, method, count) => {
        const { logged, queue } = await startQueue({ name });

        await queue[method]();
        process.on('SIGTERM', () => {});
        await signal();
        await advance(3000);
        expect(logged('warn', 'signalIgnored')).toHaveLength(count);
    });

    it('that other code handles, only replies and queues without handleSignals are read', async () => {
        const { createQueue, manager, native, queue } = await startQueue();
        const others = [{ name: CLIENT }, { handleSignals: false, name: 'Own' }, { name: 'Late' }];

        process.on('SIGTERM', () => {});
        await signal();
        expect([native.requests.closeReceiver.length, manager.isReady]).toEqual([1, false]);
        await queue.start();
        await Promise.all(others.map(each => createQueue(each).on('message', jest.fn()).start()));
        expect(native.requests.read.slice(1).map(read => read.queue)).toEqual([
            `imq:${CLIENT}`,
            'imq:Own',
        ]);
        expect(process.exit).not.toHaveBeenCalled();
    });

    it.each(['finishes', 'hangs'])(
        "that other code handles, a client's unsubscribe() waits up to a second for a handler that %s",
        async ending => {
            const { createQueue, handler, native } = await startQueue();
            const finish = keepRunning(handler);

            await native.deliver([aPacket()]);
            const client = await createQueue({ name: CLIENT }).start();

            process.on('SIGTERM', () => {});
            await signal();
            const unsubscribed = client.unsubscribe();

            await advance(999);
            expect(await isPending(unsubscribed)).toBe(true);
            await (ending === 'finishes' ? finish() : advance(1));
            expect(await isPending(unsubscribed)).toBe(false);
        },
    );

    it('a running event handler finishes before the exit', async () => {
        const { handler, native, queue } = await startQueue();
        const finish = keepRunning(handler);

        await queue.subscribe('News', handler);
        await native.deliverEvent('1');
        await signal();
        await advance(500);
        expect(process.exit).not.toHaveBeenCalled();
        await finish();
        await advance(0);
        expect(process.exit).toHaveBeenCalled();
    });

    it('a queue with handleSignals: false registers no signal hook', async () => {
        await startQueue({ handleSignals: false });

        expect(process.listenerCount('SIGTERM')).toBe(0);
    });

    it('a destroyed queue keeps its signal hook until its handlers finish', async () => {
        const { handler, native, queue } = await startQueue();
        const finish = keepRunning(handler);

        await native.deliver([aPacket()]);
        await queue.destroy();
        await settle();
        expect(process.listenerCount('SIGTERM')).toBe(1);
        await finish();
        expect(process.listenerCount('SIGTERM')).toBe(0);
    });

    it('a queue that restarts during destroy() keeps its signal hook', async () => {
        const { queue } = await startQueue();

        await Promise.all([queue.destroy(), queue.start(), settle()]);
        expect(process.listenerCount('SIGTERM')).toBe(1);
    });
});

describe('on exit', () => {
    it('all failures are reported synchronously', async () => {
        const { logged, native, queue } = await startQueue();
        const onError = jest.fn();

        await Promise.all(Array.from({ length: 10 }, () => queue.send('Other', {}, 0, onError)));
        native.shutDownNow.mockImplementation(() => native.sent.map(sent => native.fail([sent])));
        process.emit('exit', 0);
        expect(onError).toHaveBeenCalledTimes(10);
        expect(logged('error', 'sendFailed')).toEqual([
            expect.any(String),
            expect.stringContaining('9 messages'),
        ]);
        await settle();
    });

    it('a message sent by a later exit listener is flushed too', async () => {
        const { native, queue } = await startQueue();

        native.shutDownNow.mockImplementation(() => native.sent.length);
        process.on('exit', () => queue.send('Other', {})).emit('exit', 0);
        expect(native.shutDownNow).toHaveLastReturnedWith(1);
    });

    it.each([
        ['warns about leased handlers', { warnings: 1 }],
        ['stays quiet without leases', { safeDelivery: false }],
        ['stays quiet after an error', { isError: true }],
        ['stays quiet after a signal', { isSignaled: true }],
    ])('the transport shuts down and %s', async (_, row) => {
        const { isError = false, isSignaled = false, safeDelivery = true, warnings = 0 } = row;
        const { handler, logged, native } = await startQueue({ safeDelivery });

        keepRunning(handler);
        await native.deliver([aPacket()]);
        if (isSignaled) {
            await signal();
        }
        process.emit('exit', Number(isError));
        expect(native.shutDownNow).toHaveBeenCalledWith(1000, isError);
        expect(logged('warn', 'finishedAfterDestroy')).toHaveLength(warnings);
    });
});

it('uncaught exceptions are reported to the transport', async () => {
    const { native } = await startQueue();

    process.emit('uncaughtExceptionMonitor', new Error('failed'));
    expect(native.uncaughtException).toHaveBeenCalledTimes(1);
});
