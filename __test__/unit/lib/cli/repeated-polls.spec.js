'use strict';

// When a poller reconnects and refreshes, in virtual time. See poller.spec.js for single polls.

jest.mock('../../../../lib/util/time.js', () => ({ now: () => performance.now() }));
jest.mock('node:dns/promises', () => ({
    lookup: async () => ['first', 'second', 'third'].map(address => ({ address })),
}));
jest.useFakeTimers();

const { BrokerError, Connection } = require('../../../../lib/cli/fleet/connection.js');
const { BrokerPoller } = require('../../../../lib/cli/fleet/poller.js');
const { Semaphore } = require('../../../../lib/cli/fleet/semaphore.js');

/** Each poll moves the clock by this much. */
const PING_MS = 1;
const REPLIES = {
    'CLIENT LIST': 'id=1 name= age=1 idle=0 flags=N\n'.repeat(100),
    INFO: '',
    SCAN: ['0', []],
    SMEMBERS: [],
};
let opened, sent;

/** `faults` holds error replies, keyed by command, by key or by "address command". */
function createPoller(faults, brokers = 1) {
    [opened, sent] = [[], []];
    jest.spyOn(Connection, 'open').mockImplementation(async ({ primaryAddress = 'first' }) => {
        const execute = async (command, key) => {
            const message =
                faults[command] ?? faults[key] ?? faults[`${primaryAddress} ${command}`];

            sent.push(command);
            if (message) {
                throw new BrokerError(
                    message === 'no answer' ? message : { message, name: 'ReplyError' },
                    command,
                );
            }
            return REPLIES[command] ?? 0;
        };

        opened.push(primaryAddress);
        return {
            client: { stream: { remoteAddress: primaryAddress } },
            close() {},
            execute,
            isOpen: true,
            ping: () => jest.advanceTimersByTime(PING_MS),
        };
    });
    return new BrokerPoller(
        {},
        { prefix: 'imq' },
        { brokers: { size: brokers }, semaphore: new Semaphore(1) },
    );
}

it.each([
    ['keeps its connection to a healthy broker', {}, undefined, ['first']],
    ['keeps its connection to a full broker', { LPUSHX: 'OOM' }, 'memoryFull', ['first']],
    ['reconnects after a read hangs', { INFO: 'no answer' }, 'largePackets', ['first', 'first']],
    ['reconnects after a write hangs', { LPUSHX: 'no answer' }, 'writesPaused', ['first', 'first']],
    [
        'moves from a replica to the primary',
        { 'first LPUSHX': 'READONLY' },
        undefined,
        ['first', 'second'],
    ],
    [
        'skips a hung node to find the one with our keys',
        { 'first LPUSHX': 'MOVED', 'second INFO': 'no answer' },
        undefined,
        ['first', 'second', 'third'],
    ],
    [
        'starts over if there is no primary',
        { LPUSHX: 'READONLY', 'third INFO': 'no answer' },
        'replica',
        ['first', 'second', 'third', 'first', 'second', 'third'],
    ],
])('%s', async (_, faults, code, addresses) => {
    const poller = createPoller(faults);

    await poller.poll([], true);
    expect([(await poller.poll([], true)).fault?.code, opened]).toEqual([code, addresses]);
});

it("doesn't look for a primary once a broker is no longer announced", async () => {
    const faults = {};
    const poller = createPoller(faults);

    await poller.poll([], true);
    faults.LPUSHX = 'READONLY';
    await poller.poll([], false);
    expect(opened).toEqual(['first']);
});

it.each([
    ['CLIENT LIST', 1700, 1],
    ['LLEN', 500, 1],
    ['LLEN', 5000, 50],
])(
    'repeats %s after %i ms with 100 queues and clients, in a fleet of %i',
    async (command, ms, brokers) => {
        const poller = createPoller({}, brokers);
        const queues = Array.from({ length: 100 }, (_, id) => `imq:${id}`);
        const { asOf } = await poller.poll(queues, true);

        sent = [];
        jest.advanceTimersByTime(ms - PING_MS);
        expect((await poller.poll(queues, true)).asOf).toBe(asOf);
        expect(sent).not.toContain(command);
        await poller.poll(queues, true);
        expect(sent).toContain(command);
    },
);

it.each(['INFO', 'SCAN', 'CLIENT LIST', 'LLEN'])('carries on if %s is forbidden', async name => {
    expect(await createPoller({ [name]: 'NOPERM' }).poll(['imq:Q'], true)).toMatchObject({
        isWritable: true,
        rejections: [`forbids ${name}`],
    });
});

it('treats a forbidden queue as unknown, and still counts the rest', async () => {
    const poller = createPoller({
        'imq:Q:delayed': 'WRONGTYPE',
        'x:Q': 'NOPERM',
        EXISTS: 'MOVED',
        SMEMBERS: 'NOPERM',
    });
    const queues = ['x:Q', 'imq:Q'];

    expect([...(await poller.poll(queues, true)).counts.keys()]).toEqual(['imq:Q']);
    await expect(poller.countWork(queues)).rejects.toThrow('forbids access to x:Q');
});
