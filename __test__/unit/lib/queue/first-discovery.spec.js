'use strict';

const dns = require('node:dns');

const { DISCOVERY_MS, advance, isPending, setUp } = require('./setup.js');
const { aServer } = require('../../../support/fake-package.js');

const OPERATIONS = {
    'clear()': queue => queue.clear(),
    'queueLength()': queue => queue.queueLength(),
    'ready()': (queue, manager) => queue.start().then(() => manager.ready()),
    'subscribe()': queue => queue.subscribe('News', () => {}),
};

/** Checks that a promise is pending before `happen()` and resolves after it. */
async function expectToWaitFor(promise, happen) {
    expect(await isPending(promise)).toBe(true);
    await happen();
    await advance(50);
    expect(await isPending(promise)).toBe(false);
}

describe.each(Object.entries(OPERATIONS))('%s on a new manager', (_, operation) => {
    it.each([
        [1000, DISCOVERY_MS],
        [3000, 3200],
        [60_000, 10_200],
    ])('with heartbeats every %i ms, waits for %i ms', async (timeout, expected) => {
        const { createQueue, listener, manager } = setUp();
        const done = operation(createQueue(), manager);

        listener.adds({ ...aServer(2), timeout }).wake();
        await advance(expected - 100);
        await advance(50);
        await expectToWaitFor(done, () => advance(50));
    });

    it('waits for the first DNS lookup', async () => {
        const lookup = jest.spyOn(dns, 'lookup').mockImplementation(() => {});
        const { createQueue, manager } = setUp({ brokers: ['dns+redis:6379'] });

        await expectToWaitFor(operation(createQueue(), manager), () =>
            lookup.mock.calls[0].at(-1)(null, [{ address: '10.0.0.1' }]),
        );
    });

    it("doesn't wait if the brokers are a fixed list", async () => {
        const { createQueue, manager } = setUp({ brokers: ['redis:6379'] });

        expect(await isPending(operation(createQueue(), manager))).toBe(false);
    });
});

describe('ready() before start()', () => {
    it('warns after five seconds, and still resolves once a queue starts', async () => {
        const { createQueue, logged, manager } = setUp({ brokers: ['redis:6379'] });
        const queue = createQueue();
        const ready = manager.ready();

        await advance(4900);
        expect(logged('warn', 'readyBeforeStart')).toEqual([]);
        await advance(100);
        expect(logged('warn', 'readyBeforeStart')).toEqual([expect.stringMatching('Call start()')]);
        await expectToWaitFor(ready, () => queue.start());
    });

    it("doesn't warn if a queue starts in time, even if the manager isn't ready yet", async () => {
        const { createQueue, listener, logged, manager } = setUp();

        listener.adds({ ...aServer(2), timeout: 10_000 }).wake();
        const ready = manager.ready();

        await createQueue().start();
        await advance(6000);
        expect(await isPending(ready)).toBe(true);
        expect(logged('warn', 'readyBeforeStart')).toEqual([]);
    });

    it("doesn't warn once the wait has been aborted", async () => {
        const { logged, manager } = setUp();

        await expect(manager.ready({ signal: AbortSignal.abort() })).rejects.toThrow('not ready');
        await advance(6000);
        expect(logged('warn', 'readyBeforeStart')).toEqual([]);
    });
});

it('the transport is notified once initial discovery finishes', async () => {
    const { createQueue, natives } = setUp();

    await createQueue().start();
    await advance(DISCOVERY_MS - 50);
    expect(natives[0].discoveryFinished).not.toHaveBeenCalled();
    await advance(50);
    await advance(10);
    expect(natives[0].discoveryFinished).toHaveBeenCalledTimes(1);
});

it('subscribe() also waits to subscribe on the brokers that were just discovered', async () => {
    const { createQueue, natives } = setUp();
    const subscribed = createQueue().subscribe('News', () => {});

    natives[0].stall('awaitReceiver');
    await advance(DISCOVERY_MS);
    await advance(10);
    await expectToWaitFor(subscribed, () => natives[0].finish('awaitReceiver'));
});

it('initial discovery ends when the manager is destroyed', async () => {
    const { createQueue, manager } = setUp();

    await expectToWaitFor(createQueue().queueLength(), () => manager.destroy());
});

it('initial discovery waits for the slowest broker, even if a faster one joins later', async () => {
    const { createQueue, listener } = setUp();
    const length = createQueue().queueLength();

    listener.adds(aServer(2, { timeout: 3000 }), aServer(3)).wake();
    await advance(3100);
    await advance(50);

    await expectToWaitFor(length, () => advance(50));
});

it("subscribe() doesn't wait for a subscription that was closed during initial discovery", async () => {
    const { createQueue, natives } = setUp();
    const queue = createQueue();
    const subscribed = queue.subscribe('News', () => {});

    natives[0].stall('awaitReceiver');
    await queue.unsubscribe();

    await expectToWaitFor(subscribed, () => advance(DISCOVERY_MS));
});

it('initial discovery waits about ten seconds for a first heartbeat', async () => {
    const { createQueue, listener } = setUp();

    listener.reports('remove', aServer(), 'leaving').wake();
    const length = createQueue().queueLength();

    for (let ms = 0; ms < 10_000; ms += 200) {
        await advance(200);
    }
    await expectToWaitFor(length, () => advance(200));
});

it.each([
    ['ready()', ({ manager }) => manager.ready()],
    ['queueLength()', ({ queue }) => queue.queueLength()],
])('%s keeps the process alive during initial discovery', async (_, wait) => {
    const { createQueue, manager } = setUp();
    const queue = await createQueue().start();
    const setTimer = jest.spyOn(globalThis, 'setTimeout');

    wait({ manager, queue });
    expect(setTimer.mock.results.filter(({ value }) => value.hasRef())).toHaveLength(1);
    setTimer.mockRestore();
});

describe('before the first heartbeat', () => {
    /** A manager that has yet to hear of a broker. */
    function setUpEmpty() {
        const context = setUp();

        context.listener.reports('remove', aServer(), 'lapsed').wake();
        return context;
    }

    it('start() waits for one', async () => {
        const { createQueue, listener } = setUpEmpty();

        await expectToWaitFor(createQueue().start(), () => listener.adds(aServer()).wake());
    });

    it("all of a manager's start() calls together wait no longer than two seconds", async () => {
        const { createQueue } = setUpEmpty();
        const started = createQueue().start();

        await advance(1900);
        await expectToWaitFor(started, () => advance(100));
        expect(await isPending(createQueue().start())).toBe(false);
    });

    it.each([true, false])(
        'the last queue keeps the manager listening if it has sent: %s',
        async hasSent => {
            const { createQueue, listener, manager } = setUpEmpty();
            const queue = createQueue();

            await (hasSent && queue.send('Other', {}));
            const removed = manager.remove(manager.clusters[0]);

            await advance(50);
            expect(manager.listening).toBe(hasSent);
            listener.adds(aServer()).wake();
            await advance(50);
            await removed;
            expect(manager.listening).toBe(false);
        },
    );
});
