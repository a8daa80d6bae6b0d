'use strict';

const { CLIENT, aPacket, setUp, startQueue } = require('./setup.js');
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
        expect(optionsFor(options, { ...env, REDIS_CLUSTER: 'a:1' })).toMatchObject(expected);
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
