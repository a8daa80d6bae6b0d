'use strict';

// When a queue can use our transport, and when it has to fall back to discovery-only mode.

const { aCoreQueue, setUp, settle } = require('./setup.js');

/** Attaches a cluster that looks like core's, and whose `add` returns `imq`. */
function attach(imq, managerOptions) {
    const context = setUp(managerOptions);
    const hosts = [];
    const addServer = ({ host }) => hosts.push(host) && { imq };
    const removeServer = ({ host }) => hosts.splice(hosts.indexOf(host), 1);
    const findServer = () => undefined;
    const cluster = context.manager.init({
        add: addServer.bind(null),
        find: findServer.bind(null),
        remove: removeServer.bind(null),
    });

    return { ...context, cluster, hosts };
}

const anOldQueue = options =>
    Object.assign(aCoreQueue('Work', { ...options }), { queueLength: undefined });

it('core sees one placeholder instead of the real brokers if the queue is supported', async () => {
    const { hosts, manager } = attach(aCoreQueue('Work', {}));

    await settle();
    expect(hosts).toEqual([expect.stringMatching(/\.invalid$/)]);
    expect(manager.stats().discoveryOnly).toEqual({});
});

it('discoveryOnly gives core the real brokers and leaves its methods alone', async () => {
    const imq = aCoreQueue('Work', {});
    const { send } = imq;
    const { hosts, logged } = attach(imq, { discoveryOnly: true });

    await settle();
    expect(hosts).toEqual(['10.0.0.1']);
    expect(imq.send).toBe(send);
    expect(logged('warn', 'discoveryOnly')).toEqual([]);
});

it.each([
    ['core hides it', () => undefined, 'does not expose'],
    ['a method is missing', anOldQueue, 'no queueLength()'],
    [
        'core 2.x has several managers',
        () => aCoreQueue('Work', { clusterManagers: [{}, {}] }),
        'several managers',
    ],
])('a queue falls back with a warning if %s', async (_, createQueue, reason) => {
    const { hosts, logged, manager } = attach(createQueue());

    await settle();
    expect(hosts).toEqual(['10.0.0.1']);
    expect(logged('warn', 'discoveryOnly')).toEqual([expect.stringContaining(reason)]);
    expect(Object.values(manager.stats().discoveryOnly)).toEqual([expect.stringContaining(reason)]);
});

it('a core 3.x queue can use the transport with several managers', () => {
    const imq = Object.assign(aCoreQueue('Work', { clusterManagers: [{}, {}] }), {
        available: false,
    });

    expect(attach(imq).manager.stats().discoveryOnly).toEqual({});
});

it.each([
    ['its tls option', { tls: true }, {}, '"tls" option'],
    ["a broker's TLS", {}, { brokers: ['rediss://cache'] }, 'TLS for rediss://cache'],
    [
        "a broker's password",
        {},
        { brokers: ['redis://:secret@cache'] },
        'authentication for redis://cache',
    ],
    ['the credentials function', {}, { credentials() {} }, 'option "credentials"'],
])('a queue throws instead of falling back if it would lose %s', (_, queue, manager, why) => {
    expect(() => attach(anOldQueue(queue), manager)).toThrow(why);
});

it('a TLS queue from an unrecognized core raises an uncaught exception and gets no more brokers', async () => {
    const { listener, manager } = setUp();
    const add = jest.fn(() => ({ queue: { name: 'Work', options: { tls: true }, send() {} } }));
    const nextTick = jest.spyOn(process, 'nextTick').mockImplementation(() => {});

    manager.init({ add, remove() {} });
    listener.reports('add', { host: '10.0.0.2', id: 'id-2', port: 6379 }).wake();
    const [[rethrow]] = nextTick.mock.calls;

    nextTick.mockRestore();
    await settle();
    expect(rethrow).toThrow('will not fall back');
    expect(add).toHaveBeenCalledTimes(1);
});

it('a queue throws instead of falling back if it would lose IMQ_REDIS_TLS', () => {
    process.env.IMQ_REDIS_TLS = '1';

    expect(() => attach(anOldQueue())).toThrow('will not fall back');
});

it("an unrecognized core raises an uncaught exception if it would lose the manager's credentials", () => {
    const { listener, manager } = setUp({ credentials() {} });
    const nextTick = jest.spyOn(process, 'nextTick').mockImplementation(() => {});

    manager.init({ add: () => ({ queue: { send() {} } }), remove() {} });
    listener.adds({ host: '10.0.0.2', id: 'id-2', port: 6379 }).wake();

    expect(nextTick.mock.calls[0][0]).toThrow('core would ignore option "credentials"');
    nextTick.mockRestore();
});

it.each(['flush', 'ready'])('%s() rejects with discoveryOnly', async method => {
    await expect(setUp({ discoveryOnly: true }).manager[method]()).rejects.toThrow(
        'discovery-only',
    );
});

it('a restarted manager forgets the queues that fell back', async () => {
    const { createQueue, manager } = attach(anOldQueue());

    await manager.destroy();
    createQueue();

    expect(manager.stats().discoveryOnly).toEqual({});
});

it('flush() and ready() reject until the queue that fell back is removed', async () => {
    const { cluster, createQueue, manager } = attach(anOldQueue(), { brokers: ['redis:6379'] });

    await createQueue().start();
    expect(manager.isReady).toBe(false);
    await expect(manager.flush()).rejects.toThrow('discovery-only');
    await expect(manager.ready()).rejects.toThrow('discovery-only');
    await manager.remove(cluster);
    expect(manager.isReady).toBe(true);
});

it("a custom cluster with bound methods isn't mistaken for core's", async () => {
    const hosts = [];
    const { add, find, remove } = { add: ({ host }) => hosts.push(host), find() {}, remove() {} };
    const { logged, manager } = setUp();

    manager.init({ add: add.bind(null), find: find.bind(null), remove: remove.bind(null) });
    await settle();
    expect(hosts).toEqual(['10.0.0.1']);
    expect(logged('warn', 'discoveryOnly')).toEqual([]);
});

it.each([
    ['db: 0 is accepted without a warning', 0, 0],
    ['db: "0" is accepted without a warning', '0', 0],
    ['any other db is ignored with a warning', 2, 1],
])('%s', (_, db, count) => {
    const { createQueue, logged } = setUp();

    createQueue({ db });
    expect(logged('warn', 'dbIgnored')).toHaveLength(count);
});

it('a queue with a single manager uses the transport on core 2.x', () => {
    const { manager } = attach(aCoreQueue('Work', { clusterManagers: [{}] }));

    expect(manager.stats().discoveryOnly).toEqual({});
});

it('names the queue that falls back, or that TLS keeps from falling back', () => {
    expect(Object.keys(attach(anOldQueue()).manager.stats().discoveryOnly)).toEqual(['Work']);
    expect(() => attach(anOldQueue({ tls: true }))).toThrow('for queue Work:');
});

it('a custom cluster with one bound method gets the real brokers and no placeholder', async () => {
    const add = jest.fn();
    const removeServer = () => {};

    setUp().manager.init({ add, remove: removeServer.bind(null) });
    await settle();
    expect(add.mock.calls).toMatchObject([[{ host: '10.0.0.1' }]]);
});
