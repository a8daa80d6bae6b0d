'use strict';

jest.mock('../../../../index.js', () => ({ UDPClusterManager: jest.fn() }));
jest.mock('../../../../lib/util/time.js', () => ({ now: () => performance.now() }));
jest.mock('node:timers/promises', () => ({
    setTimeout: ms => new Promise(resolve => setTimeout(resolve, ms)),
}));
jest.useFakeTimers();

const { EventEmitter } = require('node:events');

const { UDPClusterManager } = require('../../../../index.js');
const { Observer } = require('../../../../lib/cli/fleet/observer.js');
const { BrokerPoller } = require('../../../../lib/cli/fleet/poller.js');
const { readSources } = require('../../../../lib/cli/options.js');

beforeEach(() => {
    UDPClusterManager.mockClear().mockImplementation(() =>
        Object.assign(new EventEmitter(), { servers: [] }),
    );
});

it('counts a queue on every broker, even if it was only found on a slow one', async () => {
    // The fast broker's second poll starts after 1 second, and is still running when the slow
    // broker responds.
    const durations = [[900, 900], [1500]];
    const pollers = [];

    jest.spyOn(BrokerPoller.prototype, 'poll').mockImplementation(async function (queues) {
        const index = pollers.includes(this) ? pollers.indexOf(this) : pollers.push(this) - 1;
        const counts = { dead: 0, delayed: 0, due: 0, overdue: 0, waiting: 1 };

        await new Promise(resolve => setTimeout(resolve, durations[index].shift() ?? 1));
        return {
            counts: new Map(queues.map(queue => [queue, counts])),
            found: { queues: [`imq:Queue${index}`], staged: new Set() },
            pingMs: 1,
        };
    });
    const observer = new Observer({ listens: false, prefix: 'imq' });

    [1, 2].forEach(port => observer.add({ host: '127.0.0.1', port }));
    const snapshot = observer.count();

    await jest.advanceTimersByTimeAsync(10_000);
    expect(await snapshot).toMatchObject({ queues: [{ waiting: 2 }, { waiting: 2 }], unknown: [] });
});

it.each([
    ['right away', [500, 9900], false],
    ['late', [9000, 18_900], false],
    ['after a listed broker is found', [8000, 9000], true],
])('finds all brokers whose 10-second heartbeats start %s', async (_, times, hasList) => {
    jest.clearAllTimers();
    jest.spyOn(BrokerPoller.prototype, 'poll').mockResolvedValue({ pingMs: 1 });
    const observer = new Observer({ listens: true, prefix: 'imq' });
    const announce = (port, timeout) => observer.manager.emit('add', { host: 'a', port, timeout });

    if (hasList) {
        announce(1, 0);
    }
    times.forEach(ms => setTimeout(announce, ms, ms, 10_000));
    const result = observer.discover({}).then(() => observer.fleet.update(performance.now()));

    await jest.advanceTimersByTimeAsync(30_000);
    expect((await result).brokers).toHaveLength(times.length + Number(hasList));
    expect((await result).unknown).toEqual([]);
});

it.each([
    [3350, {}, true],
    [8000, { wait: 8 }, true],
    [3350, { expect: 1, wait: 8 }, true],
    [16_000, { expect: 2 }, true],
    [5000, {}, false],
])('ends discovery after %i ms given %j (listening: %s)', async (ms, limits, listens) => {
    jest.clearAllTimers();
    // Move off zero, which a real clock never reads.
    jest.advanceTimersByTime(1);
    jest.spyOn(BrokerPoller.prototype, 'poll').mockResolvedValue({ pingMs: 1 });
    const [observer, start] = [new Observer({ listens, prefix: 'imq' }), performance.now()];

    observer.manager?.emit('add', { host: 'a', port: 1, timeout: 1000 });
    const elapsed = observer.discover(limits).then(() => performance.now() - start);

    await jest.advanceTimersByTimeAsync(20_000);
    expect(await elapsed).toBe(ms);
});

describe('with two announced brokers', () => {
    const servers = [1, 2].map(port => ({ host: 'a', port, timeout: 1000 }));
    let countWork, observer, poll;

    beforeEach(async () => {
        jest.clearAllTimers();
        poll = jest.spyOn(BrokerPoller.prototype, 'poll').mockResolvedValue({ pingMs: 1 });
        countWork = jest.spyOn(BrokerPoller.prototype, 'countWork').mockResolvedValue(2);
        observer = new Observer({ listens: true, prefix: 'imq' });
        servers.forEach(server => observer.manager.emit('add', server));
        await jest.advanceTimersByTimeAsync(5000);
    });

    it("adds up a queue's work across brokers, and fails if one doesn't respond", async () => {
        expect(await observer.countWork('Orders')).toBe(4);
        countWork.mockRejectedValueOnce(new Error('is not responding'));
        await expect(observer.countWork('Orders')).rejects.toThrow('a:1 is not responding');
    });

    it('leaves lost brokers out of the work, and fails if none remain', async () => {
        observer.manager.emit('remove', servers[0], 'replaced');
        expect(await observer.countWork('Orders')).toBe(2);
        observer.manager.emit('remove', servers[1], 'replaced');
        await expect(observer.countWork('Orders')).rejects.toThrow('still listening');
    });

    it.each([
        ['Orders', 'imq:Orders'],
        ['shop:Orders', 'shop:Orders'],
    ])('counts the known queue %s under the key %s alone', async (name, key) => {
        observer.fleet.queues = ['imq:Orders', 'imq:shop:Orders', 'shop:Orders'];
        await observer.countWork(name);
        expect(countWork).toHaveBeenLastCalledWith([key]);
    });

    it('reports each change once, and stops reporting an ID that keeps changing', async () => {
        const changes = [];

        observer.on('change', ({ text }) => changes.push(text));
        [1, 2, 3].forEach(() => observer.manager.emit('update', servers[0]));
        observer.manager.emit('remove', servers[0], 'lapsed');
        await jest.advanceTimersByTimeAsync(2000);
        observer.manager.emit('add', servers[0]);
        expect(changes).toEqual([...Array(2).fill('announced with a new ID'), 'silent', 'up']);
    });

    it('reports a fault that a poll finds, and ticks once a second', async () => {
        const [fault, onChange, onTick] = [{ message: 'is full' }, jest.fn(), jest.fn()];

        observer.on('change', onChange).on('tick', onTick);
        observer.add(servers[0]).name = 'blue';
        poll.mockResolvedValueOnce({ fault, pingMs: 1 });
        await jest.advanceTimersByTimeAsync(1000);
        expect(onChange.mock.calls).toEqual([
            [
                {
                    address: 'a:1',
                    at: new Date().toISOString(),
                    fault,
                    name: 'blue',
                    state: 'up',
                    text: 'up, full',
                },
            ],
        ]);
        expect(onTick).toHaveBeenCalledTimes(1);
    });

    it("doesn't pile up polls on hung brokers", async () => {
        poll.mockClear().mockReturnValue(new Promise(() => {}));
        await jest.advanceTimersByTimeAsync(3000);
        expect(poll).toHaveBeenCalledTimes(2);
    });

    it('only counts queues under our prefixes until the scan is complete', async () => {
        observer.snapshot.unknown = ['scanning'];
        expect(await observer.countWork('Orders')).toBe(4);
        await expect(observer.countWork('shop:Orders')).rejects.toThrow('scanning');
    });

    it('remembers 100 departed brokers, preferring those that still respond', async () => {
        const close = jest.spyOn(BrokerPoller.prototype, 'close').mockClear();

        servers.forEach(server => observer.manager.emit('remove', server, 'lapsed'));
        observer.manager.emit('add', servers[1]);
        for (let port = 3; port <= 102; port++) {
            observer.manager.emit('add', { host: 'a', port, timeout: 1000 });
            observer.manager.emit('remove', { host: 'a', port }, 'lapsed');
        }
        await jest.advanceTimersByTimeAsync(1000);
        expect([...observer.fleet.brokers.keys()].slice(0, 3)).toEqual(['a:1', 'a:2', 'a:4']);
        expect(close).toHaveBeenCalledTimes(1);
    });

    it('settles once symptoms are confirmed, and then stops polling', async () => {
        poll.mockResolvedValue({ pingMs: 999 });
        const snapshot = observer.settle();

        await jest.advanceTimersByTimeAsync(4000);
        poll.mockClear();
        await jest.advanceTimersByTimeAsync(10_000);
        expect((await snapshot).problems).toMatchObject([{ code: 'slow' }, { code: 'slow' }]);
        expect(poll).not.toHaveBeenCalled();
    });

    it("doesn't let a request read keys outside our prefixes", async () => {
        await observer.countWork('sessions:alice');
        expect(countWork).toHaveBeenLastCalledWith([
            'imq:sessions:alice',
            'imq-job:sessions:alice',
        ]);
    });

    it.each([
        ['neverAnnounced', [true, true]],
        ['leaving', [false, true]],
        ['unauthenticated', [true]],
    ])('once one is %s, polls with permission to connect set to %j', async (reason, mayConnect) => {
        observer.manager.emit('remove', servers[0], reason);
        poll.mockClear();
        await jest.advanceTimersByTimeAsync(1000);
        expect(poll.mock.calls.map(call => call[1])).toEqual(mayConnect);
    });
});

describe('with a list as well as heartbeats', () => {
    const server = { host: 'a', port: 1, timeout: 0 };
    let managers, observer;

    beforeEach(() => {
        jest.clearAllTimers();
        jest.spyOn(BrokerPoller.prototype, 'poll').mockResolvedValue({ pingMs: 1 });
        observer = new Observer({
            ...readSources('rediss://:one@a:1,dns+pool:2', ['redis://:two@b:1'], true, {}),
            keyFile: 'keys',
            name: 'blue',
            port: 9,
            prefix: 'imq',
        });
        const [heartbeats, url, dns] = UDPClusterManager.mock.results.map(({ value }) => value);

        managers = { dns, heartbeats, url };
    });

    it('follows each source passively', () => {
        expect(UDPClusterManager.mock.calls.flat()).toMatchObject([
            { keyFile: 'keys', name: 'blue', passive: true, port: 9 },
            { brokers: ['rediss://a:1'] },
            { brokers: ['dns+pool:2'] },
        ]);
    });

    it.each(['warn', 'error'])('passes on a sanitized %s line', level => {
        const onLog = jest.fn();

        observer.on('log', onLog);
        UDPClusterManager.mock.lastCall[0].logger[level]('Manager: bad \x1b');
        expect(onLog.mock.calls).toEqual([['bad \uFFFD']]);
    });

    it.each([
        ['a', ['one', true, undefined]],
        ['b', ['two', false, undefined]],
        ['c', [undefined, false, 'pool']],
    ])('gives the broker %s the password, TLS setting and server name %j', (host, expected) => {
        managers.dns.emit('add', { ...server, host });
        const { credentials, serverName, usesTls } = observer.fleet.brokers.get(
            `${host}:1`,
        ).endpoint;

        expect([credentials?.password, Boolean(usesTls), serverName]).toEqual(expected);
    });

    it("names the entry that hasn't resolved, and won't count work without it", async () => {
        managers.url.emit('add', server);
        expect(await observer.count()).toMatchObject({
            brokers: [{ state: 'listed' }],
            unknown: ['dns+pool:2 could not be resolved'],
        });
        await expect(observer.countWork('Q')).rejects.toThrow('could not be resolved');
    });

    it.each([
        ['listed', ['url']],
        ['up', ['heartbeats']],
        ['unannounced', []],
    ])('shows a broker as %s if it leaves DNS and remains in %j', (state, sources) => {
        const states = [];

        observer.on('change', change => states.push(change.state));
        sources.forEach(source => managers[source].servers.push({ host: 'b', port: 1 }, server));
        managers.dns.emit('add', server);
        managers.dns.emit('remove', server, 'unlisted');
        expect(states.at(-1)).toBe(state);
    });
});

it('inspects a fleet only after waiting for its brokers', async () => {
    jest.clearAllTimers();
    jest.spyOn(BrokerPoller.prototype, 'poll').mockResolvedValue({ pingMs: 1 });
    const snapshot = Observer.inspect({ listens: true, prefix: 'imq', wait: 20 });

    await jest.advanceTimersByTimeAsync(17_000);
    UDPClusterManager.mock.results[0].value.emit('add', { host: 'a', port: 1, timeout: 1000 });
    await jest.advanceTimersByTimeAsync(3000);
    expect(await snapshot).toMatchObject({ brokers: [{ address: 'a:1' }], unknown: [] });
});
