'use strict';

jest.mock('../../../index.js', () => ({ UDPClusterManager: require('node:events') }));
jest.mock('../../../lib/util/time.js', () => ({ now: () => performance.now() }));
jest.mock('node:timers/promises', () => ({
    setTimeout: ms => new Promise(resolve => setTimeout(resolve, ms)),
}));
jest.useFakeTimers();

const { Observer } = require('../../../lib/cli/fleet/observer.js');
const { BrokerPoller } = require('../../../lib/cli/fleet/poller.js');

it('should count the queues of a slow broker on a faster one, too', async () => {
    // The second poll of the faster broker starts after 1 s, and is still running when the slow broker answers.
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
    ['beside a listed broker', [8000, 9000], true],
])('should find all brokers whose 10-second heartbeats start %s', async (_, times, hasList) => {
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
