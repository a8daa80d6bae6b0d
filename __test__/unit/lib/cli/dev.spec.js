'use strict';

// `dev` and `announce`, with fake servers and announcers that record what happens to them.

jest.mock('../../../../index.js', () => ({ Announcer: jest.fn() }));
jest.mock('../../../../lib/cli/commands/serve/index.js', () => ({ startDashboard: jest.fn() }));
jest.mock('../../../../lib/cli/interrupted.js');
jest.mock('../../../../lib/testing/ensure-redis.js', () => jest.fn());
jest.mock('../../../../lib/testing/find-server.js');
jest.mock('../../../../lib/testing/index.js', () => ({ startFleet: jest.fn() }));
jest.useFakeTimers({ doNotFake: ['nextTick'] });

const { PassThrough } = require('node:stream');

const { Announcer } = require('../../../../index.js');
const announce = require('../../../../lib/cli/commands/announce.js');
const dev = require('../../../../lib/cli/commands/dev.js');
const { startDashboard } = require('../../../../lib/cli/commands/serve/index.js');
const { interrupted } = require('../../../../lib/cli/interrupted.js');
const { UsageError } = require('../../../../lib/cli/options.js');
const ensureRedis = require('../../../../lib/testing/ensure-redis.js');
const { USER_CACHE, findServer } = require('../../../../lib/testing/find-server.js');
const { startFleet } = require('../../../../lib/testing/index.js');

const steps = [];
let servers;

const recorder = step => async () => steps.push(step);
const createServer = port => ({
    ...Object.fromEntries(
        ['freeze', 'kill', 'resume', 'start'].map(name => [name, recorder(`${name} ${port}`)]),
    ),
    address: `127.0.0.1:${port}`,
    call: async (...words) => steps.push(words.join(' ')),
    host: '127.0.0.1',
    pid: 1,
    port,
});

/** Presses some keys, and returns the steps taken since the last call. */
async function press(keys = '') {
    process.stdin.emit('data', keys);
    await jest.advanceTimersByTimeAsync(100);
    return steps.splice(0);
}

beforeEach(() => {
    const unused = [2, 1].map(createServer);

    servers = unused.toReversed();
    steps.length = 0;
    jest.resetAllMocks().clearAllTimers();
    jest.spyOn(console, 'log').mockImplementation();
    jest.spyOn(console, 'error').mockImplementation();
    jest.spyOn(process, 'stdin', 'get').mockReturnValue(new PassThrough());
    interrupted.mockReturnValue(new Promise(() => {}));
    startFleet.mockResolvedValue({ add: () => unused.shift(), stop: recorder('stop') });
    Announcer.mockImplementation(({ port }) => ({
        start: () => (steps.push(`up ${port}`), { stop: recorder(`down ${port}`) }),
    }));
});

describe('dev', () => {
    const HEAL = ['resume 1', 'start 1', 'CONFIG SET maxmemory 256mb', 'DEL imqueue-dev:filler'];
    const FILL = ['SETRANGE imqueue-dev:filler 8388608 x', 'CONFIG SET maxmemory 8388608'];
    let exitCode, startup;

    beforeEach(async () => {
        exitCode = dev.run({ access: { password: 'production' }, brokers: 2 });
        startup = await press();
    });

    it('announces its brokers in port order, and watches them without credentials', () => {
        expect(startup).toEqual(['start 1', 'start 2', 'up 1', 'up 2']);
        expect(console.log).toHaveBeenCalledWith('Broker 1 is 127.0.0.1:1');
        expect(console.log).toHaveBeenCalledWith(
            expect.stringMatching(/--brokers: 127.0.0.1:1,127.0.0.1:2$/),
        );
        expect(startFleet.mock.calls).toMatchObject([[{ brokers: 0 }]]);
        expect(startDashboard).toHaveBeenCalledWith({ access: {}, brokers: 2 });
    });

    it.each([
        ['k', 1, 'was killed', ['kill 1', 'down 1']],
        ['2\n', 2, 'is selected', []],
        ['23f', 2, 'is frozen', ['start 2', 'freeze 2']],
        ['h', 1, 'is healthy', HEAL],
        ['m', 1, 'is out of memory', [...HEAL, ...FILL]],
        ['r', 1, 'was restarted and is empty', ['kill 1', 'down 1', 'start 1', 'up 1']],
        ['kf', 1, 'is frozen', ['kill 1', 'down 1', 'start 1', 'up 1', 'freeze 1']],
    ])('after the keys %j, broker %i %s', async (keys, id, result, expected) => {
        expect(await press(keys)).toEqual(expected);
        expect(console.log).toHaveBeenLastCalledWith(`Broker ${id} (127.0.0.1:${id}) ${result}`);
    });

    it('reports a failed action and carries on', async () => {
        servers[0].kill = () => Promise.reject(new Error('EPERM'));
        expect(await press('k2k')).toEqual(['kill 2', 'down 2']);
        expect(console.error).toHaveBeenCalledWith('Broker 1 (127.0.0.1:1): kill failed: EPERM');
    });

    it('stops announcing a server that died', async () => {
        servers[1].pid = undefined;
        expect(await press()).toEqual(['down 2']);
    });

    it.each(['q', '\x03'])('withdraws its brokers and then stops them on %j', async key => {
        expect(await press(key)).toEqual(['down 1', 'down 2', 'stop']);
        expect(await exitCode).toBe(0);
    });
});

it('dev only downloads Redis with permission', async () => {
    interrupted.mockResolvedValue();
    findServer.mockImplementation(() => {
        throw new Error('not installed');
    });
    await expect(dev.run({ brokers: 1 })).rejects.toThrow('not installed');
    await dev.run({ brokers: 1, download: true });
    expect(ensureRedis.mock.calls).toEqual([[{ cacheRoot: USER_CACHE }]]);
});

it.each([
    [1, 'y\n'],
    [1, ' YES \n'],
    [0, '\n'],
    [0, 'nay\n'],
    [0, 'yikes, no\n'],
    [0, ''],
])('dev makes %i downloads if the answer at a terminal is %j', async (downloads, answer) => {
    const stdout = jest.spyOn(process, 'stdout', 'get').mockReturnValue(new PassThrough());

    process.stdin.isTTY = process.stdout.isTTY = true;
    interrupted.mockResolvedValue();
    findServer.mockImplementation(() => {
        throw new Error('not installed');
    });
    const exit = dev.run({ brokers: 1 }).catch(({ message }) => message);

    stdout.mockRestore();
    process.stdin[answer ? 'write' : 'end'](answer);
    expect(await exit).toBe(downloads ? 0 : 'not installed');
    expect(ensureRedis).toHaveBeenCalledTimes(downloads);
});

it('announce names its servers, and keeps announcing until it is interrupted', async () => {
    announce.run({ endpoints: servers, name: 'blue' });
    expect(await press()).toEqual(['up 1', 'up 2']);
    expect(console.log.mock.calls).toEqual([
        ['Announcing 127.0.0.1:1, 127.0.0.1:2 until you press Ctrl+C'],
    ]);
    expect(Announcer.mock.lastCall).toMatchObject([
        { logger: { error: console.error, warn: console.error }, name: 'blue' },
    ]);
});

it('announce reports a failure to start as a usage error', async () => {
    Announcer.mockReturnValue({ start: () => Promise.reject(new Error('no keys')) });
    await expect(announce.run({ endpoints: servers })).rejects.toThrow(UsageError);
});

it('announce keeps loopback addresses on this host, and withdraws every server on exit', async () => {
    const endpoints = [servers[0], { host: '10.0.0.1', port: 2 }];

    interrupted.mockResolvedValue();
    expect(await announce.run({ endpoints, keyFile: 'keys', port: 9 })).toBe(0);
    expect(Announcer.mock.calls.flat()).toMatchObject([
        { destinations: ['127.255.255.255:9'], keyFile: 'keys', name: 'imq-broker' },
        { destinations: ['255.255.255.255:9'], host: '10.0.0.1' },
    ]);
    expect(steps).toEqual(['up 1', 'up 2', 'down 1', 'down 2']);
});
