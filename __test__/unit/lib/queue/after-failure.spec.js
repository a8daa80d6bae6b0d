'use strict';

// A failed call must leave nothing behind that changes the next one.

const {
    DISCOVERY_MS,
    aPacket,
    advance,
    keepRunning,
    setUp,
    settle,
    startQueue,
    throwing,
} = require('./setup.js');
const { createExports } = require('../../../../lib/exports.js');
const {
    aRecord,
    aServer,
    createCluster,
    createFakePackage,
} = require('../../../support/fake-package.js');

it('a manager with only a broker list fails right away if the addon is missing', () => {
    const { RustUDPClusterManager } = createExports(throwing(new Error('no binary')));

    expect(() => new RustUDPClusterManager({ brokers: ['a:1'] })).toThrow('no binary');
});

it('a destroyed manager can be reused after failing to restart', async () => {
    const fake = createFakePackage();
    const manager = fake.createManager();
    const cluster = manager.init(createCluster());

    await manager.destroy();
    fake.binding.startError = new Error('no thread');
    expect(() => manager.init(cluster)).toThrow('no thread');
    expect(manager.clusters).toEqual([]);

    fake.binding.startError = undefined;
    manager.init(cluster);
    fake.listener.adds(aServer()).wake();
    expect(cluster.servers).toEqual([aRecord()]);
});

it('changes are still delivered after a failure to fetch them', async () => {
    const { listener, manager } = setUp();
    const onAdd = jest.fn();
    // Swallow the rethrown error.
    const nextTick = jest.spyOn(process, 'nextTick').mockImplementation(() => {});

    manager.on('add', onAdd);
    jest.spyOn(listener, 'takeNotifications').mockImplementationOnce(throwing(new Error('once')));
    listener.adds(aServer(2)).wake();
    nextTick.mockRestore();
    await settle();
    expect(onAdd.mock.calls).toEqual([[aRecord(2)]]);
});

it('an unreadable CA file rejects every queue, not just the first', () => {
    process.env.IMQ_REDIS_TLS_CA_FILE = `${__filename}.missing`;
    const { createQueue, manager } = setUp();

    expect(createQueue).toThrow('a readable file (ENOENT)');
    expect(createQueue).toThrow('a readable file (ENOENT)');
    expect(manager.clusters).toEqual([]);
});

it('a queue that failed to start is not ready, and starts on the next send', async () => {
    const { createQueue, manager, natives } = setUp();
    const ca = {
        toString: jest.fn(() => 'pem').mockImplementationOnce(throwing(new Error('bad CA'))),
    };
    const queue = createQueue({ tls: { ca } }).on('message', () => {});

    await expect(queue.start()).rejects.toThrow('bad CA');
    await advance(DISCOVERY_MS);
    expect(manager.isReady).toBe(false);
    await queue.send('Other', {});
    expect(natives.map(({ requests }) => requests.read.length)).toEqual([1]);
});

it('the handler of a rejected subscription gets no events', async () => {
    const { native, queue } = await startQueue();
    const [accepted, rejected] = [jest.fn(), jest.fn()];

    await queue.subscribe('a', accepted);
    await expect(queue.subscribe('b', rejected)).rejects.toThrow('already subscribed');
    await native.deliverEvent('1');
    expect([accepted.mock.calls, rejected.mock.calls]).toEqual([[[1]], []]);
});

it("a failed publish doesn't keep the transport open", async () => {
    const { native, queue } = await startQueue();

    native.stall('publish');
    const code = queue.publish({}).catch(error => error.code);

    await native.reject('publish', 'ERR_NO_BROKER');
    expect(await code).toBe('ERR_NO_BROKER');
    await queue.destroy();
    expect(native.close).toHaveBeenCalledTimes(1);
});

it("a rejected reply doesn't count as an answer, so the call runs again after destroy()", async () => {
    const { handler, native, queue } = await startQueue({ safeDelivery: true });
    const finish = keepRunning(handler);

    await native.deliver([aPacket()]);
    await expect(queue.send('Caller', { to: 'request-1' }, Infinity)).rejects.toThrow(
        'got Infinity',
    );
    await queue.destroy();
    await finish();
    expect(native.outcomes).toMatchObject([{ outcome: 'finishedAfterDestroy' }]);
});

it('each flush() counts only the failures since the previous one, and lists at most 100', async () => {
    const { manager, native, queue } = await startQueue();

    for (const [count, listed] of [
        [101, 100],
        [2, 2],
    ]) {
        await Promise.all(Array.from({ length: count }, () => queue.send('Other', {})));
        await Promise.all(native.sent.splice(0).map(sent => native.fail([sent])));
        const { errors, message } = await manager.flush().catch(error => error);

        expect(message).toMatch(new RegExp(`^${count} of the messages failed`));
        expect(errors).toHaveLength(listed);
    }
});
