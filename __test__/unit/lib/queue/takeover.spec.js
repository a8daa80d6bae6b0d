'use strict';

// When a queue can use our transport, and when the manager has to throw instead.

const { aServer } = require('../../../support/fake-package.js');
const { aCoreQueue, setUp, settle } = require('./setup.js');

const PLACEHOLDER = expect.stringMatching(/\.invalid$/);

/** Attaches a cluster that looks like core's, and whose `add` returns `imq`. */
function attach(imq, managerOptions) {
    const hosts = [];
    const addServer = ({ host }) => hosts.push(host) && { imq };
    const removeServer = ({ host }) => hosts.splice(hosts.indexOf(host), 1);
    const findServer = () => undefined;

    setUp(managerOptions).manager.init({
        add: addServer.bind(null),
        find: findServer.bind(null),
        remove: removeServer.bind(null),
    });

    return { hosts };
}

it('core sees one placeholder instead of the real brokers if the queue is supported', async () => {
    const { hosts } = attach(aCoreQueue('Work', {}));

    await settle();
    expect(hosts).toEqual([PLACEHOLDER]);
});

it('discoveryOnly gives core the real brokers and leaves its methods alone', async () => {
    const imq = aCoreQueue('Work', {});
    const { send } = imq;
    const { hosts } = attach(imq, { discoveryOnly: true });

    await settle();
    expect(hosts).toEqual(['10.0.0.1']);
    expect(imq.send).toBe(send);
});

it.each([
    [
        'core hides it',
        () => undefined,
        /a queue .*does not expose.*Pin core.*update.*discoveryOnly/,
    ],
    [
        'a method is missing',
        () => Object.assign(aCoreQueue('Work', {}), { queueLength: undefined }),
        /queue Work .*no queueLength\(\).*Pin core/,
    ],
    [
        'core 2.x has several managers',
        () => aCoreQueue('Work', { clusterManagers: [{}, {}] }),
        /queue Work .*several managers.*one manager, or upgrade/,
    ],
])('a queue throws and says what to do if %s', (_, createQueue, message) => {
    expect(() => attach(createQueue())).toThrow(
        expect.objectContaining({
            code: 'ERR_UNSUPPORTED_CORE',
            message: expect.stringMatching(message),
        }),
    );
});

it.each([
    ['a single manager on core 2.x', [{}], {}],
    ['several managers on core 3.x', [{}, {}], { available: false }],
])('a queue with %s uses the transport', (_, clusterManagers, members) => {
    const imq = Object.assign(aCoreQueue('Work', { clusterManagers }), members);

    expect(attach(imq).hosts).toEqual([PLACEHOLDER]);
});

describe('a cluster that is not recognized but creates queues', () => {
    /** Reports two brokers, and returns the cluster's `add` and the callbacks that rethrow errors. */
    function discover(managerOptions) {
        const { listener, manager } = setUp(managerOptions);
        const add = jest.fn(() => ({ queue: { name: 'Work', send() {} } }));
        const nextTick = jest.spyOn(process, 'nextTick').mockImplementation(() => {});

        manager.init({ add, remove() {} });
        listener.adds(aServer(2), aServer(3)).wake();
        const rethrows = nextTick.mock.calls.map(([callback]) => callback);

        nextTick.mockRestore();
        return { add, rethrows };
    }

    it('raises an uncaught exception and gets no more brokers', async () => {
        const { add, rethrows } = discover();

        await settle();
        expect(rethrows[0]).toThrow(/queue Work .*not recognized.*spy.*addServer/);
        expect(add).toHaveBeenCalledTimes(1);
    });

    it('gets every broker with discoveryOnly', async () => {
        const { add, rethrows } = discover({ discoveryOnly: true });

        await settle();
        expect(rethrows).toEqual([]);
        expect(add).toHaveBeenCalledTimes(3);
    });
});

it.each(['flush', 'ready'])('%s() rejects with discoveryOnly', async method => {
    await expect(setUp({ discoveryOnly: true }).manager[method]()).rejects.toThrow(
        'discovery-only',
    );
});

it("a custom cluster with bound methods isn't mistaken for core's", async () => {
    const hosts = [];
    const { add, find, remove } = { add: ({ host }) => hosts.push(host), find() {}, remove() {} };
    const { manager } = setUp();

    manager.init({ add: add.bind(null), find: find.bind(null), remove: remove.bind(null) });
    await settle();
    expect(hosts).toEqual(['10.0.0.1']);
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

it('a custom cluster with one bound method gets the real brokers and no placeholder', async () => {
    const add = jest.fn();
    const removeServer = () => {};

    setUp().manager.init({ add, remove: removeServer.bind(null) });
    await settle();
    expect(add.mock.calls).toMatchObject([[{ host: '10.0.0.1' }]]);
});
