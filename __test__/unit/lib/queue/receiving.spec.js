'use strict';

const { AsyncLocalStorage } = require('node:async_hooks');
const { runInNewContext } = require('node:vm');
const { gzipSync } = require('node:zlib');

const {
    CLIENT,
    ENDPOINT,
    aPacket,
    advance,
    keepRunning,
    settle,
    startQueue,
    throwing,
} = require('./setup.js');

const SAFE = { safeDelivery: true };
const FAILURE = new Error('handler failed');

describe('read settings', () => {
    const DEFAULTS = {
        checksAliveKeys: false,
        handlerTimeout: 1_800_000,
        listsClients: true,
        prefix: 'imq',
        readBatchSize: 1,
        retriesAfterTimeout: false,
        retriesFailedJobs: false,
        retryDelays: [1000, 10_000, 60_000, 600_000],
        sender: expect.any(Number),
        sweepInterval: 5000,
        watchesLength: false,
    };

    it.each([
        ['have defaults', {}, {}, {}],
        [
            'ignore cleanupFilter and safeDeliveryTtl on their own, and a watcherCheckDelay of 0',
            { cleanupFilter: 'a*', safeDeliveryTtl: 1000, watcherCheckDelay: 0 },
            {},
            {},
        ],
        [
            'include the prefix and concurrency limit',
            { prefix: 'app' },
            { concurrency: 3 },
            { concurrency: 3, prefix: 'app' },
        ],
        ['enable leases with safeDelivery', SAFE, {}, { leaseTtl: 300_000 }],
        [
            'enable leases and retries after a timeout with atLeastOnce',
            {},
            { atLeastOnce: true },
            { leaseTtl: 300_000, retriesAfterTimeout: true, retriesFailedJobs: true },
        ],
        [
            'enable retries after a timeout with safeDelivery and handlerTimeout',
            SAFE,
            { handlerTimeout: 200 },
            { handlerTimeout: 200, leaseTtl: 300_000, retriesAfterTimeout: true },
        ],
        [
            'use a long safeDeliveryTtl as both the lease TTL and the handler timeout',
            { ...SAFE, safeDeliveryTtl: '2000000' },
            {},
            { handlerTimeout: 2e6, leaseTtl: 2e6 },
        ],
        ['match every key if cleanup has no filter', { cleanup: true }, {}, { cleanupFilter: '*' }],
        [
            'include cleanupFilter if cleanup is on',
            { cleanup: true, cleanupFilter: 'a*' },
            {},
            { cleanupFilter: 'a*' },
        ],
        [
            "don't list clients or clean up with watcher: false",
            { cleanup: true, watcher: false },
            {},
            { listsClients: false },
        ],
        [
            "include watcherPresence: 'key'",
            { watcherPresence: 'key' },
            {},
            { checksAliveKeys: true },
        ],
        ['include readBatchSize', { readBatchSize: '64' }, {}, { readBatchSize: 64 }],
        [
            'ignore readBatchSize with safeDelivery, as core does',
            { ...SAFE, readBatchSize: 64 },
            {},
            { leaseTtl: 300_000 },
        ],
        ['limit readBatchSize', { readBatchSize: 2 ** 40 }, {}, { readBatchSize: 4096 }],
        ...[0, -5, 2.5, Infinity, 'many', null].map(readBatchSize => [
            `ignore a readBatchSize of ${readBatchSize}, as core does`,
            { readBatchSize },
            {},
            {},
        ]),
        [
            'use watcherCheckDelay as the sweep interval',
            { watcherCheckDelay: 700 },
            {},
            { sweepInterval: 700 },
        ],
        [
            'keep the sweep interval at 100 ms or more',
            { watcherCheckDelay: 1 },
            {},
            { sweepInterval: 100 },
        ],
        [
            "track the queue's length with skipLateCalls",
            {},
            { skipLateCalls: true },
            { watchesLength: true },
        ],
        [
            "don't track a reply queue's length, even with skipLateCalls",
            { name: CLIENT },
            { skipLateCalls: true },
            {},
        ],
    ])('%s', async (_, queueOptions, managerOptions, changes) => {
        const { native } = await startQueue(queueOptions, managerOptions);

        expect(native.requests.read[0].options).toEqual({ ...DEFAULTS, ...changes });
    });
});

describe('handlers', () => {
    it('are called like event listeners, with the message, its ID and its sender', async () => {
        const { handler, native, queue } = await startQueue();
        const once = jest.fn();

        queue.once('message', once);
        await native.deliver([aPacket({ id: 'a', message: 1 })]);
        await native.deliver([aPacket({ id: 'b', message: 2 })]);
        expect(handler.mock.calls).toEqual([
            [1, 'a', CLIENT],
            [2, 'b', CLIENT],
        ]);
        expect(handler.mock.contexts[0]).toBe(queue);
        expect(once).toHaveBeenCalledTimes(1);
    });

    it.each([
        ['report their outcome lazily by default', {}, {}, false],
        ['report their outcome urgently with safeDelivery', SAFE, {}, true],
        ['report their outcome urgently with a concurrency limit', {}, { concurrency: 1 }, true],
    ])('%s', async (_, options, managerOptions, isUrgent) => {
        const { handler, native } = await startQueue(options, managerOptions);
        const finish = keepRunning(handler);
        const [id] = await native.deliver([aPacket()]);

        expect(native.outcomes).toEqual([]);
        await finish();
        expect(native.outcomes).toEqual([{ id, isUrgent, outcome: 'finished' }]);
        expect(native.endTurn).toHaveBeenCalledTimes(isUrgent ? 1 : 0);
    });

    it.each([
        ['end their batch at the first call without leases', {}, 1, true],
        ['end their batch at the first job with atLeastOnce', { atLeastOnce: true }, 2, true],
        ['run the whole batch with concurrency', { concurrency: 5 }, 3, false],
    ])('%s', async (_, managerOptions, count, hasPacedMessage) => {
        const { handler, native } = await startQueue({}, managerOptions);

        await native.deliver([aPacket(), aPacket({ message: 'job' }), aPacket()]);
        expect(handler).toHaveBeenCalledTimes(count);
        expect(native.dispatched.mock.calls).toEqual([[expect.any(Number), 0, hasPacedMessage]]);
    });

    it('leave calls unpaced for as long as skipLateCalls keeps skipping some', async () => {
        const { native } = await startQueue({}, { skipLateCalls: true });

        await native.deliver([aPacket({ sentAt: Date.now() - 200, timeout: 100 })]);
        for (const ms of [900, 200]) {
            await advance(ms);
            await native.deliver([aPacket()]);
        }
        expect(native.dispatched.mock.calls.map(call => call[2])).toEqual([false, false, true]);
    });

    it('run up to readBatchSize of a batch that has a job, and still pace the queue', async () => {
        const { handler, native } = await startQueue({ readBatchSize: 3 });

        await native.deliver([aPacket({ message: 'job' }), aPacket(), aPacket(), aPacket()]);
        expect(handler).toHaveBeenCalledTimes(3);
        expect(native.dispatched.mock.calls).toEqual([[expect.any(Number), 0, true]]);
    });

    it.each([
        ["aren't awaited by default", {}, {}, 0],
        ['are awaited with safeDelivery, except for events', SAFE, {}, 1],
        ['are awaited with concurrency', {}, { concurrency: 5 }, 2],
        ['are awaited with atLeastOnce', {}, { atLeastOnce: true }, 2],
    ])('that return a thenable %s', async (_, options, managerOptions, count) => {
        const { handler, native, queue } = await startQueue(options, managerOptions);
        // oxlint-disable-next-line unicorn/no-thenable -- it stands in for a query builder
        const query = { then: jest.fn() };

        await queue.subscribe('News', handler.mockReturnValue(query));
        await native.deliver([aPacket()]);
        await native.deliverEvent('1');
        expect(handler).toHaveBeenCalledTimes(2);
        expect(query.then).toHaveBeenCalledTimes(count);
    });

    it('that return a promise from another realm are awaited by default', async () => {
        const { handler, native } = await startQueue();
        const { promise, resolve } = runInNewContext('Promise').withResolvers();

        handler.mockReturnValue(promise);
        await native.deliver([aPacket()]);
        expect(native.outcomes).toEqual([]);
        resolve();
        await settle();
        expect(native.outcomes).toHaveLength(1);
    });

    it.each(['subclass', 'instance'])(
        "never have a %s's own then() called by default",
        async kind => {
            const { handler, native, queue } = await startQueue();
            const then = jest.fn();
            class Query extends Promise {}
            const result = kind === 'subclass' ? new Query(() => {}) : new Promise(() => {});

            Object.assign(kind === 'subclass' ? Query.prototype : result, { then });
            await queue.subscribe('News', handler.mockReturnValue(result));
            await native.deliver([aPacket()]);
            await native.deliverEvent('1');
            expect([handler.mock.calls.length, then.mock.calls.length]).toEqual([2, 0]);
        },
    );

    it.each([
        ['is done with safeDelivery', {}, 'finished'],
        ['runs again if it failed', { fails: true }, 'finishedAfterDestroy'],
        ['runs again with atLeastOnce', { atLeastOnce: true }, 'finishedAfterDestroy'],
        ['runs again if it is a call', { isCall: true }, 'finishedAfterDestroy'],
    ])(
        'have a message that finishes after destroy() and %s',
        async (_, { atLeastOnce, fails, isCall }, outcome) => {
            const { createQueue, handler, native, queue } = await startQueue(SAFE, { atLeastOnce });
            const finish = keepRunning(handler);

            await createQueue({ name: 'Other' }).start();
            queue.on('message', () => fails && Promise.reject(FAILURE));
            await native.deliver([aPacket(!isCall && { message: 'job' })]);
            await queue.destroy();
            await finish();
            expect(native.outcomes).toMatchObject([{ outcome }]);
        },
    );

    describe.each([
        ['throw', throwing(FAILURE)],
        ['reject', () => Promise.reject(FAILURE)],
    ])('that %s', (_, fail) => {
        it('are reported, and still finish the message', async () => {
            const { handler, logged, native, onError } = await startQueue(SAFE);

            handler.mockImplementation(fail);
            await native.deliver([aPacket()]);
            expect(onError.mock.calls).toEqual([[FAILURE, 'OnMessage']]);
            expect(logged('error', 'handlerFailed')).toHaveLength(1);
            expect(native.outcomes).toMatchObject([{ outcome: 'finished' }]);
        });

        it('do not cut other handlers short, even without an error listener', async () => {
            const { handler, logged, native, queue } = await startQueue(SAFE);
            const finish = keepRunning(handler);

            queue.removeAllListeners('error').prependListener('message', fail);
            await native.deliver([aPacket()]);
            expect(native.outcomes).toEqual([]);
            await finish();
            expect(native.outcomes).toHaveLength(1);
            expect(logged('error', 'handlerFailed')).toHaveLength(1);
        });
    });

    it.each(['stop', 'destroy', 'removeAllListeners'])(
        "aren't called for the rest of a batch after %s()",
        async method => {
            const { handler, native, queue } = await startQueue(SAFE);

            handler.mockImplementation(() => void queue[method]());
            await native.deliver([aPacket(), aPacket()]);
            expect(native.outcomes).toMatchObject([{ outcome: 'finished' }]);
        },
    );

    it.each([
        ['Work', 'deliver'],
        [CLIENT, 'deliverReplies'],
    ])('for %s each start in an empty async context', async (name, deliver) => {
        const { handler, native } = await startQueue({ name });
        const storage = new AsyncLocalStorage();
        const seen = [];

        handler.mockImplementation(() => {
            seen.push(storage.getStore());
            storage.enterWith('handler');
        });
        await storage.run('caller', () => native[deliver]([aPacket(), aPacket()]));
        storage.disable();
        expect(seen).toEqual([undefined, undefined]);
    });

    it('add their run time and queue time to the stats', async () => {
        const { handler, manager, native } = await startQueue({ readBatchSize: 2 });
        const finish = keepRunning(handler);

        await advance(1000);
        await native.deliver([100, 20].map(age => aPacket({ sentAt: Date.now() - age })));
        await advance(30);
        await finish();
        await native.deliver([aPacket()]);
        const stats = manager.stats().queues.Work;
        const countsOf = ({ buckets }) => Object.fromEntries(buckets.map(b => [b.maxMs, b.count]));

        expect(stats).toMatchObject({
            handled: 3,
            handlerTime: { count: 3, sumMs: 30 },
            running: 0,
            skipped: 0,
            // The third message has no timestamp.
            waitTime: { count: 2, sumMs: 120 },
        });
        expect(countsOf(stats.handlerTime)).toMatchObject({ 1: 2, 25: 2, 50: 3, 300_000: 3 });
        expect(countsOf(stats.waitTime)).toMatchObject({ 10: 0, 25: 1, 50: 1, 100: 2 });
    });

    it('count toward the total even if they outlast every bucket', async () => {
        const { handler, manager, native } = await startQueue();
        const finish = keepRunning(handler);

        await native.deliver([aPacket()]);
        await advance(300_001);
        await finish();
        const { buckets, count } = manager.stats().queues.Work.handlerTime;

        expect([buckets.at(-1).count, count]).toEqual([0, 1]);
    });
});

describe('read errors', () => {
    it.each([
        ['is malformed', '{'],
        ['expands past the limit', gzipSync(aPacket({ id: 'x'.repeat(1e6) })).toString('latin1')],
    ])('a packet that %s is reported, and the batch continues', async (_, packet) => {
        const { handler, logged, native, onError } = await startQueue(SAFE, {
            maxMessageBytes: 1e6,
        });

        await native.deliver([packet, aPacket()]);
        expect(native.outcomes).toMatchObject([
            { outcome: 'undecodable' },
            { outcome: 'finished' },
        ]);
        expect(handler).toHaveBeenCalledTimes(1);
        expect(onError.mock.calls).toEqual([[expect.any(Error), 'OnMessage']]);
        expect(logged('error', 'decodeFailed')).toEqual([expect.stringContaining(ENDPOINT)]);
    });

    it('a rejected read is logged and emitted', async () => {
        const { logged, native, onError } = await startQueue();

        await native.emit('onReceiverFailed', native.requests.read[0].receiver, 'OnRead', 'a\nb');
        expect(onError.mock.calls).toEqual([[new Error('a b'), 'OnRead']]);
        expect(logged('warn', 'queueFailed')).toHaveLength(1);
    });
});

describe('leases', () => {
    async function startHandler(options = SAFE) {
        const context = await startQueue(options);
        const finish = keepRunning(context.handler);
        const [id] = await context.native.deliver([aPacket({ id: 'a' })]);

        return { ...context, finish, id };
    }

    it("a reply is linked to its request's lease while the handler runs", async () => {
        const { handler, native, queue } = await startQueue(SAFE);

        handler.mockImplementation((_, to) => void queue.send(CLIENT, { to }));
        const ids = await native.deliver([aPacket({ id: 'a' }), aPacket({ id: 'b' })]);

        await queue.send(CLIENT, { to: 'a' });
        expect(native.sent.map(sent => sent.answers)).toEqual([...ids, undefined]);
    });

    it("a reply isn't linked to a request that has no lease", async () => {
        const { native, queue } = await startHandler({});

        await queue.send(CLIENT, { to: 'a' });

        expect(native.sent).toMatchObject([{ answers: undefined }]);
    });

    it('a handler finishes normally after stop()', async () => {
        const { finish, native, queue } = await startHandler();

        await queue.stop();
        await finish();
        expect(native.outcomes).toMatchObject([{ outcome: 'finished' }]);
    });

    it('a handler that outlives destroy() keeps its lease, and its message is then requeued', async () => {
        const { finish, logged, native, queue } = await startHandler();

        await queue.destroy();
        expect(native.requests.shutDown).toEqual([]);
        expect(native.environment.isReferenced).toBe(false);
        await finish();
        expect(native.outcomes).toMatchObject([{ outcome: 'finishedAfterDestroy' }]);
        expect(logged('warn', 'finishedAfterDestroy')).toHaveLength(1);
        expect(native.close).toHaveBeenCalledTimes(1);
    });

    it('the last outcome reaches the transport before it shuts down', async () => {
        const { finish, native, queue } = await startHandler();
        const shutDown = jest
            .spyOn(native, 'shutDown')
            .mockImplementation(() => native.outcomes.length);

        await queue.destroy();
        await finish();
        expect(shutDown).toHaveReturnedWith(1);
    });

    it("a message isn't requeued if its handler replies after destroy()", async () => {
        const { finish, id, native, queue } = await startHandler();

        await queue.destroy();
        await queue.send(CLIENT, { to: 'a' });
        await finish();
        expect(native.sent).toMatchObject([{ answers: id }]);
        expect(native.outcomes).toMatchObject([{ outcome: 'finished' }]);
    });

    it("a reply that fails to encode doesn't count as an answer", async () => {
        const { finish, native, queue } = await startHandler();

        await expect(queue.send(CLIENT, { data: 1n, to: 'a' })).rejects.toThrow(/BigInt/);
        await queue.destroy();
        await finish();
        expect(native.outcomes).toMatchObject([{ outcome: 'finishedAfterDestroy' }]);
    });

    it('a timed-out handler can still reply, but no longer keeps the transport open', async () => {
        const { id, native, queue } = await startHandler();

        await native.emit('onTimedOut', id);
        await queue.send(CLIENT, { to: 'a' });
        await queue.destroy();
        expect(native.sent).toMatchObject([{ answers: id }]);
        expect(native.close).toHaveBeenCalled();
    });

    it("an unleased message isn't requeued and doesn't keep the transport open", async () => {
        const { finish, native, queue } = await startHandler({});

        await queue.destroy();
        expect(native.close).toHaveBeenCalled();
        await finish();
        expect(native.outcomes).toMatchObject([{ outcome: 'finished' }]);
    });
});

describe('skipLateCalls', () => {
    const aLateCall = fields => aPacket({ sentAt: Date.now() - 500, timeout: 100, ...fields });

    it('acknowledges, counts and logs an expired call without running it', async () => {
        const { handler, logged, manager, native } = await startQueue(SAFE, {
            skipLateCalls: true,
        });

        await native.deliver([aLateCall()], 1000);
        expect(handler).not.toHaveBeenCalled();
        expect(native.outcomes).toMatchObject([{ outcome: 'finished' }]);
        expect(manager.stats().queues.Work).toMatchObject({ handled: 0, skipped: 1 });
        expect(logged('warn', 'lateCallsSkipped')).toHaveLength(1);
    });

    it.each([
        ['the option is off', { skipLateCalls: false }],
        ['it has time left', { fields: { timeout: 600 } }],
        ['it is not a call', { fields: { message: null } }],
        ['the queue was empty a moment ago', { sinceEmptyMs: 10 }],
    ])('runs an old message if %s', async (_, { fields, sinceEmptyMs, skipLateCalls = true }) => {
        const { handler, native } = await startQueue({}, { skipLateCalls });

        await native.deliver([aLateCall(fields)], sinceEmptyMs);
        expect(handler).toHaveBeenCalledTimes(1);
    });
});

it('an rpc client keeps receiving replies in order after a bad packet or a handler error', async () => {
    const { handler, manager, native, onError } = await startQueue({ ...SAFE, name: CLIENT });

    handler.mockRejectedValueOnce(FAILURE);
    await native.deliverReplies(['{', ...['a', 'b'].map(to => aPacket({ message: { to } }))]);
    expect(handler.mock.calls.map(([reply]) => reply.to)).toEqual(['a', 'b']);
    expect(onError.mock.calls.map(([error]) => error)).toEqual([expect.any(SyntaxError), FAILURE]);
    expect(native.claimReply).not.toHaveBeenCalled();
    expect(native.outcomes).toEqual([]);
    expect(manager.stats().queues).toEqual({});
});

it("doesn't start the rest of a batch once the last listener is removed", async () => {
    const { handler, native, queue } = await startQueue();

    handler.mockImplementation(() => void queue.removeAllListeners());
    await native.deliver([aPacket(), aPacket()]);
    expect(native.outcomes).toHaveLength(1);
});
