'use strict';

const { hostname } = require('node:os');

const { ENDPOINT, aPacket, advance, isPending, setUp, settle, startQueue } = require('./setup.js');
const { aServer } = require('../../../support/fake-package.js');

async function startTwoTransports() {
    const context = await startQueue();

    await context.createQueue({ password: 'other' }).start();
    return context;
}

describe('the pool', () => {
    it.each([
        [
            'shares a transport between queues with different names, prefixes and delivery modes',
            { name: 'Other', prefix: 'app', safeDelivery: true },
            1,
        ],
        ['uses separate transports for different usernames', { username: 'other' }, 2],
        ['uses separate transports for different passwords', { password: 'other' }, 2],
        ['uses separate transports for TLS and plain connections', { tls: false }, 2],
        ['uses separate transports for different CAs', { tls: { ca: 'other' } }, 2],
    ])('%s', async (_, options, count) => {
        const { createQueue, natives } = await startQueue({ tls: { ca: 'same' } });

        await createQueue({ tls: { ca: 'same' }, ...options }).start();
        expect(natives).toHaveLength(count);
    });

    it("a transport is created with the manager's settings", async () => {
        const { native } = await startQueue({}, { routing: { writeTimeout: 4321 } });

        expect(native.options).toMatchObject({
            firstQueue: 'imq:Work',
            maxMessageBytes: 512 * 1024 * 1024,
            owner: `pid:${process.pid}:host:${hostname()}`,
            routing: { writeTimeout: 4321 },
        });
    });

    it("a transport isn't reused while it shuts down", async () => {
        const { createQueue, native, natives, queue } = await startQueue();

        native.stall('shutDown');
        queue.destroy();
        await settle();
        await createQueue().start();
        expect(natives).toHaveLength(2);
    });
});

describe('brokers', () => {
    it.each([
        ['lapsed', 'silent'],
        ['leaving', 'down'],
        ['replaced', 'banned'],
        ['unauthenticated', 'banned'],
    ])(
        'a broker that\'s removed as "%s" is reported to every transport as "%s"',
        async (reason, membership) => {
            const { listener, natives } = await startTwoTransports();

            listener.adds(aServer(2)).wake().reports('remove', aServer(2), reason).wake();
            for (const { setBroker } of natives) {
                expect(setBroker.mock.calls).toMatchObject([
                    [{ host: '10.0.0.1' }, 'up', listener],
                    [{ host: '10.0.0.2' }, 'up', listener],
                    [{ host: '10.0.0.2' }, membership, listener],
                ]);
            }
        },
    );

    it('a restarted broker is reported to the transport again', async () => {
        const { listener, native } = await startQueue();

        native.setBroker.mockClear();
        listener.reports('update', aServer(1, { id: 'restarted' }), 'id-1').wake();
        expect(native.setBroker.mock.calls).toMatchObject([[{ host: '10.0.0.1' }, 'up', listener]]);
    });

    it('departed brokers count toward maxBrokers, and the newest is dropped at the limit', async () => {
        const { listener, logged, native } = await startQueue({}, { maxBrokers: 3 });
        const banned = () =>
            native.setBroker.mock.calls.filter(([, membership]) => membership === 'banned');

        listener.adds(aServer(2), aServer(3));
        listener.reports('remove', aServer(2), 'lapsed').reports('remove', aServer(3), 'leaving');
        listener.wake();
        expect(banned()).toEqual([]);
        listener.adds(aServer(4)).wake();
        expect(banned().map(([{ host }]) => host)).toEqual(['10.0.0.3']);
        expect(logged('warn', 'fleetFull')).toHaveLength(1);
    });

    it("removing a signing key also bans a broker whose lapse hasn't been processed yet", async () => {
        const { listener, native } = await startQueue();

        listener.adds(aServer(2)).reports('remove', aServer(2), 'lapsed');
        listener.logs('info', 'keyRemoved', 'removed').wake();
        expect(native.setBroker.mock.lastCall.slice(0, 2)).toMatchObject([
            { host: '10.0.0.2' },
            'banned',
        ]);
    });

    it("removing a signing key doesn't ban a broker that lapses later", async () => {
        const { listener, native } = await startQueue();

        listener.logs('info', 'keyRemoved', 'removed').wake();
        listener.reports('remove', aServer(), 'lapsed').wake();

        expect(native.setBroker.mock.lastCall[1]).toBe('silent');
    });

    it('a removed signing key still takes effect if other log records follow it', async () => {
        const { listener, native } = await startQueue();

        listener.reports('remove', aServer(), 'lapsed').wake();
        listener.logs('info', 'keyRemoved', 'removed').logs('info', 'keysLoaded', 'loaded').wake();

        expect(native.setBroker.mock.lastCall[1]).toBe('banned');
    });

    it.each([
        ['circuitOpen', endpoint => ['onCircuit', endpoint, true, 'slow', 'no reply']],
        ['messageTooLarge', endpoint => ['onLog', 'warn', 'messageTooLarge', endpoint, 'text', 1]],
    ])('%s is throttled per broker, and summarized on destroy()', async (code, notification) => {
        const { logged, manager, native } = await startQueue();

        for (const endpoint of ['a:1', 'b:1', 'a:1']) {
            await native.emit(...notification(endpoint));
        }
        expect(logged('warn', code)).toHaveLength(2);
        await manager.destroy();
        expect(logged('warn', code)).toHaveLength(3);
    });

    it('a destroyed manager emits no circuit events', async () => {
        const { manager, native } = await startQueue();
        const onOpen = jest.fn();

        await manager.on('circuitOpen', onOpen).destroy();
        await native.emit('onCircuit', ENDPOINT, true, 'slow', 'no reply');

        expect(onOpen).not.toHaveBeenCalled();
    });

    it('an open circuit is logged as a warning that names the broker and cause', async () => {
        const { logged, native } = await startQueue();

        await native.emit('onCircuit', ENDPOINT, true, 'slow', 'no reply');
        expect(logged('warn', 'circuitOpen')).toEqual([
            expect.stringMatching(`${ENDPOINT}.*no reply`),
        ]);
    });

    it.each(['lapsed', 'leaving'])(
        'removing a signing key bans the %s broker, but not the live one',
        async reason => {
            const { listener, native } = await startQueue();

            listener.adds(aServer(2)).reports('remove', aServer(2), reason).wake();
            native.setBroker.mockClear();
            listener.logs('info', 'keyRemoved', 'removed').wake();
            expect(native.setBroker.mock.calls).toMatchObject([
                [{ host: '10.0.0.2' }, 'banned', listener],
            ]);
        },
    );

    it.each([
        ['circuitOpen', true],
        ['circuitClose', false],
    ])('the manager emits %s with the address and cause', async (event, isOpen) => {
        const { manager, native } = await startQueue();
        const onEvent = jest.fn();

        manager.on(event, onEvent);
        await native.emit('onCircuit', ENDPOINT, isOpen, 'slow', 'no\nreply');
        expect(onEvent.mock.calls).toEqual([
            [
                { host: '10.0.0.1', port: 6379 },
                { message: 'no reply', reason: 'slow' },
            ],
        ]);
    });
});

describe('readiness', () => {
    it.each([
        ['start', 'stop'],
        ['subscribe', 'stop'],
        ['subscribe', 'unsubscribe'],
    ])('lasts from %s() until %s()', async (begin, end) => {
        const { createQueue, manager } = setUp({ brokers: ['redis:6379'] });
        const queue = createQueue();

        await settle();
        expect(manager.isReady).toBe(false);
        await queue[begin]('News');
        expect(manager.isReady).toBe(true);
        await queue[end]();
        expect(manager.isReady).toBe(false);
    });

    it('ends when the manager is destroyed', async () => {
        const { manager } = await startQueue();

        expect(manager.isReady).toBe(true);
        await manager.destroy();
        expect(manager.isReady).toBe(false);
    });

    it('ready() waits until the transport is ready', async () => {
        const { manager, native } = await startQueue();

        native.notReadyReason.mockReturnValue('connecting');
        const ready = manager.ready();

        await advance(1000);
        expect(await isPending(ready)).toBe(true);
        native.notReadyReason.mockReturnValue(null);
        await advance(25);
        expect(await isPending(ready)).toBe(false);
    });

    it('ready() rejects if it is aborted or the manager is destroyed', async () => {
        const { manager } = setUp();
        const controller = new AbortController();
        const aborted = manager.ready({ signal: controller.signal }).catch(error => error);
        const destroyed = manager.ready().catch(error => error);

        controller.abort('deadline');
        await advance(25);
        expect(await aborted).toMatchObject({
            cause: 'deadline',
            code: 'ABORT_ERR',
            name: 'AbortError',
        });
        await manager.destroy();
        await advance(25);
        expect((await destroyed).message).toMatch('destroyed');
        await expect(manager.ready({ signal: 5000 })).rejects.toThrow(TypeError);
    });

    it('depends on every transport that has an open queue', async () => {
        const { createQueue, manager, natives } = await startQueue();
        const other = createQueue({ password: 'other' });

        await other.queueLength();
        natives[1].notReadyReason.mockReturnValue('wrong\npassword');
        expect(manager.isReady).toBe(true);
        await other.start();
        await expect(manager.ready({ signal: AbortSignal.abort() })).rejects.toThrow(
            'wrong password',
        );
    });
});

describe('stats', () => {
    it.each([
        ['add up retries across transports', 'queues', 'retries', [2, 3], 5],
        [
            'report the oldest running handler across transports',
            'queues',
            'oldestRunningMs',
            [30, 20],
            30,
        ],
        [
            "show a circuit as closed if it's closed in every transport",
            'brokers',
            'circuit',
            ['closed', 'closed'],
            'closed',
        ],
        [
            "show a circuit as open if it's only open in the first transport",
            'brokers',
            'circuit',
            ['open', 'closed'],
            'open',
        ],
        [
            "show a circuit as open if it's only open in the second transport",
            'brokers',
            'circuit',
            ['closed', 'open'],
            'open',
        ],
        [
            "show a broker's unhealthy state on one line, even if another transport is ready",
            'brokers',
            'state',
            ['no\nreply', 'ready'],
            'no reply',
        ],
    ])('%s', async (_, group, name, values, expected) => {
        const { manager, natives } = await startTwoTransports();

        natives.forEach((native, index) => native.counters.push([group, 'a', name, values[index]]));
        expect(manager.stats()[group].a[name]).toBe(expected);
    });

    it('counters outlive their transports, but gauges do not', async () => {
        const { manager, natives, queue } = await startQueue();

        for (const total of [1, 2]) {
            await queue.start();
            await natives.at(-1).deliver([aPacket()]);
            natives.at(-1).counters = [
                ...['oldestRunningMs', 'retries', 'running'].map(name => [
                    'queues',
                    'Work',
                    name,
                    1,
                ]),
                ...['bytes', 'evicted', 'redelivered', 'refused'].map(name => [
                    'outbox',
                    '',
                    name,
                    1,
                ]),
                ['queues', 'Uneventful', 'running', 1],
            ];
            expect(manager.stats().queues.Work).toMatchObject({ retries: total, running: 1 });
            await queue.destroy();
        }
        const { outbox, queues } = manager.stats();

        expect(outbox).toMatchObject({ bytes: 0, evicted: 2, redelivered: 2, refused: 2 });
        expect(Object.keys(queues)).toEqual(['Work']);
        expect(queues.Work).toMatchObject({
            handled: 2,
            oldestRunningMs: 0,
            retries: 2,
            running: 0,
        });
    });

    it.each(['constructor', '__proto__'])('a queue may be named %s', async name => {
        const { manager, native } = await startQueue({ name });

        await native.deliver([aPacket()]);
        expect(Object.entries(manager.stats().queues)).toMatchObject([[name, { handled: 1 }]]);
    });

    it('name 100 queues, and count the rest together even after they close', async () => {
        const { createQueue, handler, manager, native } = await startQueue();

        await native.deliver([aPacket()]);
        for (let number = 1; number < 150; number += 1) {
            const queue = await createQueue({ name: `Task${number}` })
                .on('message', handler)
                .start();

            await native.deliver([aPacket()]);
            await queue.stop();
        }
        native.counters = [
            ['queues', 'Task120', 'retries', 2],
            ['queues', 'Task130', 'retries', 3],
        ];
        const { queues } = manager.stats();

        expect(Object.keys(queues)).toHaveLength(101);
        expect(queues.Task99.handled).toBe(1);
        expect(queues['(other)']).toMatchObject({ handled: 50, retries: 5 });
    });

    it.each([
        ['subscriptionInterrupted', 'interruptedSubscriptions'],
        ['messageTooLarge', 'tooLarge'],
    ])('a %s log record increments %s and is logged as one short line', async (code, counter) => {
        const { logged, manager, native } = await startQueue();
        const before = manager.stats().failures;

        await native.emit('onLog', 'warn', code, ENDPOINT, 'text\n'.repeat(1000), 1);
        expect(before[counter]).toBe(0);
        expect(manager.stats().failures).toEqual({ ...before, [counter]: 1 });
        expect(logged('warn', code)).toEqual([expect.stringMatching(/^.{400,500}$/)]);
    });
});

it.each([
    ['a leased message', ({ native }) => native.deliver([aPacket()])],
    ['a publish', ({ queue }) => void queue.publish({})],
])('destroying another queue during %s leaves the shared transport open', async (_, begin) => {
    const context = await startQueue({ safeDelivery: true });
    const other = await context.createQueue({ name: 'Other' }).start();

    context.handler.mockReturnValue(new Promise(() => {}));
    context.native.stall('publish');
    await begin(context);
    await other.destroy();
    expect(context.native.requests.shutDown).toEqual([]);
});

it("a banned broker doesn't count toward maxBrokers", async () => {
    const { listener, logged } = await startQueue({}, { maxBrokers: 2 });

    listener.adds(aServer(2)).reports('remove', aServer(2), 'replaced').adds(aServer(3)).wake();
    expect(logged('warn', 'fleetFull')).toEqual([]);
});
