'use strict';

const { CLIENT, aPacket, advance, setUp, settle, startQueue } = require('./setup.js');
const { createClusterOptions } = require('../../../../lib/cluster-options.js');
const { VARIABLES } = require('../../../../lib/options.js');

const AT_LEAST_ONCE = { atLeastOnce: true };

describe('atLeastOnce', () => {
    it.each([
        ['a queue with default options', {}],
        ['a queue with safeDelivery: false', { safeDelivery: false }],
        ["an rpc client's reply queue", { name: CLIENT }],
    ])('enables the outbox and leases for %s', async (_, options) => {
        const { native } = await startQueue(options, AT_LEAST_ONCE);

        expect(native.options.outboxBytes).toBe(64_000_000);
        expect(native.requests.read[0].options.leaseTtl).toBe(300_000);
    });

    it('limits the outbox to maxOutboxBytes', async () => {
        const { native } = await startQueue({}, { ...AT_LEAST_ONCE, maxOutboxBytes: 5000 });

        expect(native.options.outboxBytes).toBe(5000);
    });

    it('is off by default', async () => {
        const { native } = await startQueue();

        expect(native.options.outboxBytes).toBeUndefined();
        expect(native.requests.read[0].options.leaseTtl).toBeUndefined();
    });

    it("ties a reply to its request's lease", async () => {
        const { handler, native, queue } = await startQueue({}, AT_LEAST_ONCE);

        handler.mockImplementation((_, to) => queue.send(CLIENT, { to }));
        const [id] = await native.deliver([aPacket()]);

        expect(native.sent).toMatchObject([{ answers: id }]);
        expect(native.outcomes).toMatchObject([{ id, isUrgent: true }]);
    });

    it("delivers a client's message that isn't a reply", async () => {
        const { handler, native } = await startQueue({ name: CLIENT }, AT_LEAST_ONCE);

        native.claimReply.mockReturnValue(false);
        await native.deliverReplies([aPacket({ message: null })]);

        expect(handler).toHaveBeenCalledTimes(1);
    });

    it('tracks a call without a timeout, and delivers only its first reply', async () => {
        const { handler, native, queue } = await startQueue({ name: CLIENT }, AT_LEAST_ONCE);
        const id = await queue.send('Work', { from: CLIENT, method: 'add' });
        const reply = aPacket({ message: { to: id } });

        native.claimReply.mockReturnValueOnce(true).mockReturnValueOnce(false);
        await native.deliverReplies([reply, reply]);

        expect(native.sent).toMatchObject([{ callTimeout: 0, id }]);
        expect(native.claimReply.mock.calls).toEqual([[id], [id]]);
        expect(handler).toHaveBeenCalledTimes(1);
    });
});

describe('a handler that fails', () => {
    const FAILURE = new Error('the database is down');
    const REQUEST = { from: CLIENT, method: 'add' };
    const aJob = message => aPacket({ from: 'Sender', message });

    /** Runs a job whose handler calls `act` and then throws. */
    async function failAfter(act) {
        const context = await startQueue({}, AT_LEAST_ONCE);

        context.handler.mockImplementation(async (job, id) => {
            await act({ ...context, id, job });
            throw FAILURE;
        });
        await context.native.deliver([aJob({})]);
        await settle();
        return context;
    }

    it.each([
        ['with a delay', ({ job, queue }) => queue.send('Work', job, 1000)],
        ['without a delay', ({ job, queue }) => queue.send('Work', job)],
        [
            'with changes',
            ({ job, queue }) => queue.send('Work', Object.assign(job, { tries: 1 }), 1000),
        ],
        [
            'through another queue',
            ({ createQueue, job }) => createQueue({ name: 'Publisher' }).send('Work', job),
        ],
        [
            'after replying',
            ({ id, job, queue }) =>
                queue.send('Sender', { to: id }).then(() => queue.send('Work', job)),
        ],
    ])("isn't retried if it has rescheduled its job %s", async (_, act) => {
        const { logged, native } = await failAfter(act);
        const { answers, key } = native.sent.at(-1);

        expect(key).toBe('imq:Work');
        expect(native.outcomes).toMatchObject([{ id: answers, outcome: 'finished' }]);
        expect(logged('error', 'handlerFailed')).toHaveLength(1);
    });

    it.each([
        ['sent a new object', ({ job, queue }) => queue.send('Work', { ...job })],
        ['forwarded its job', ({ job, queue }) => queue.send('Other', job)],
        [
            'used another prefix',
            ({ createQueue, job }) => createQueue({ prefix: 'app' }).send('Work', job),
        ],
        [
            'used another transport',
            ({ createQueue, job }) => createQueue({ password: 'a' }).send('Work', job),
        ],
        [
            "quoted its job's ID to a third party",
            ({ id, queue }) => queue.send('Audit', { to: id }),
        ],
        ['failed to reschedule its job', ({ job, queue }) => queue.send('Work', job, Infinity)],
    ])('is retried if it has only %s', async (_, act) => {
        const { native, natives } = await failAfter(act);

        expect(native.outcomes).toMatchObject([{ outcome: 'failed' }]);
        expect(natives.flatMap(({ sent }) => sent).filter(sent => sent.answers)).toEqual([]);
    });

    it.each([
        ['a job that carries a request', 'Work', 'Orders'],
        ['a call that is read from its dead letters', 'Work:dead-letters', CLIENT],
    ])('is retried for %s, which is never late and gets no reply', async (_, name, from) => {
        const { handler, native } = await startQueue(
            { name },
            { ...AT_LEAST_ONCE, skipLateCalls: true },
        );
        const packet = aPacket({ from, message: REQUEST, sentAt: Date.now(), timeout: 100 });

        handler.mockRejectedValue(FAILURE);
        await advance(1000);
        await native.deliver([packet]);
        expect(native.outcomes).toMatchObject([{ outcome: 'failed' }]);
        expect(native.sent).toEqual([]);
    });
});

describe('a call whose handler fails without replying', () => {
    /** Resolves with the messages that were sent. `meanwhile` runs before the handler rejects. */
    async function failCall(meanwhile) {
        const { handler, native } = await startQueue({}, AT_LEAST_ONCE);
        let fail;

        handler.mockReturnValue(new Promise((_, reject) => (fail = reject)));
        const [id] = await native.deliver([aPacket()]);

        await meanwhile?.(native, id);
        fail(new Error('the database is down'));
        await settle();
        return native.sent.map(({ packet }) => JSON.parse(packet).message);
    }

    it('gets an error reply', async () => {
        expect(await failCall()).toMatchObject([{ error: { method: 'add' }, to: 'request-1' }]);
    });

    it('gets no reply if it has timed out, since its retry will answer', async () => {
        expect(await failCall((native, id) => native.emit('onTimedOut', id))).toEqual([]);
    });
});

it("a job that looks like a reply isn't replaced with an error if it can't be encoded", async () => {
    const { native, queue } = await startQueue({}, AT_LEAST_ONCE);
    const job = { request: { from: 'Mail', method: 'POST' }, size: 1n, to: 'ada@example.com' };

    await expect(queue.send('Mail', job)).rejects.toThrow('BigInt');
    expect(native.sent).toEqual([]);
});

describe('a misplaced setting', () => {
    it.each(['atLeastOnce', 'brokers', 'concurrency', 'skipLateCalls'])(
        'causes a warning when %s is set on a queue',
        async name => {
            const { logged } = await startQueue({ [name]: true, handleSignals: true, port: 6379 });

            expect(logged('warn', 'settingIgnored')).toEqual([
                expect.stringMatching(`"${name}" of Work.*belongs.*RustUDPClusterManager`),
            ]);
        },
    );

    it.each(['callTimeout', 'host', 'password', 'safeDelivery'])(
        'causes a warning when %s is set on a manager',
        name => {
            expect(setUp({ [name]: true }).logged('warn', 'settingIgnored')).toEqual([
                expect.stringMatching(`"${name}".*belongs.*service, client or queue`),
            ]);
        },
    );

    it.each(['IMQ_AT_LEAST_ONCE', 'IMQ_CONCURRENCY'])(
        'causes a warning when %s is set without clusterOptions()',
        name => {
            process.env[name] = '1';

            expect(setUp().logged('warn', 'settingIgnored')).toEqual([
                expect.stringContaining(name),
            ]);
            expect(
                setUp({ atLeastOnce: false, concurrency: 2 }).logged('warn', 'settingIgnored'),
            ).toEqual([]);
        },
    );
});

describe('clusterOptions', () => {
    // `new Object(options)` returns the options that the manager would get.
    const optionsFor = (...args) => createClusterOptions(Object)(...args).clusterManagers[0];
    const BOTH = { IMQ_AT_LEAST_ONCE: 'true', IMQ_CONCURRENCY: '8' };

    it.each([
        [
            'reads IMQ_AT_LEAST_ONCE and IMQ_CONCURRENCY',
            {},
            BOTH,
            { atLeastOnce: true, concurrency: 8 },
        ],
        [
            'falls back to the variable if an option is undefined',
            { atLeastOnce: undefined },
            BOTH,
            { atLeastOnce: true, concurrency: 8 },
        ],
        [
            'prefers options over variables',
            { atLeastOnce: false, concurrency: 2 },
            BOTH,
            { atLeastOnce: false, concurrency: 2 },
        ],
        ['ignores blank variables', {}, { IMQ_AT_LEAST_ONCE: '', IMQ_CONCURRENCY: ' ' }, {}],
    ])('%s', (_, options, env, expected) => {
        expect(optionsFor(options, env)).toEqual({ ...expected, [VARIABLES]: env });
        expect(
            optionsFor(options, { ...env, DISABLE_CLUSTER_MANAGER: '1', REDIS_CLUSTER: 'a:1' }),
        ).toMatchObject(expected);
    });

    it.each([
        ['IMQ_AT_LEAST_ONCE', 'ture'],
        ...['0', '-1', '1.5', '10 jobs', '1000001'].map(value => ['IMQ_CONCURRENCY', value]),
    ])('rejects %s=%s', (name, value) => {
        expect(() => optionsFor({}, { [name]: value })).toThrow(
            expect.objectContaining({
                code: `ERR_${name}`,
                message: expect.stringMatching(`^${name} must be`),
            }),
        );
    });
});
