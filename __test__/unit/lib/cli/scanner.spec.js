'use strict';

jest.mock('../../../../lib/util/time.js', () => ({ now: () => performance.now() }));
jest.useFakeTimers();

const { LeaseHolders, LeaseWatch, countLeases } = require('../../../../lib/cli/fleet/leases.js');
const { MAX_QUEUES, Scanner } = require('../../../../lib/cli/fleet/scanner.js');
const { packets } = require('../../../support/fixtures/keys.json');

const CONSUMER = '0b9e7c52-3f41-8d6a-8c1e';
const leaseKey = id => `imq:Orders:worker:${CONSUMER}-00000000000${id}:pid:1:host:a:1`;

describe('the scanner', () => {
    /** Scans a fake broker that returns two keys per step. `lists` maps keys to first elements. */
    function createScanner(lists, zsets = []) {
        const execute = async (command, first, ...args) => {
            if (command !== 'SCAN') {
                return lists[first];
            }
            const keys = args.includes('zset') ? zsets : Object.keys(lists);
            const next = Number(first) + 2;

            return [next < keys.length ? String(next) : '0', keys.slice(Number(first), next)];
        };
        return new Scanner({ execute }, 'imq');
    }

    it("finds queues by prefix or content, but not reply queues or other apps' lists", async () => {
        const lists = {
            'imq:Orders': '',
            'imq-job:Mail': '',
            'imq:Failed:dead-letters': '',
            'imqueue-broker:drain:1:shop:Staged': '',
            'shop:Orders': packets[0],
            'imq:OrdersClient-a-1:client': packets[0],
            'sessions:alice': '{"id":"1"}',
        };
        const { gap, queues, staged } = await createScanner(lists, ['imq:Later:delayed']).advance(
            99,
        );

        expect(queues).toEqual([
            'imq:Orders',
            'imq-job:Mail',
            'imq:Failed',
            'shop:Staged',
            'shop:Orders',
            'imq:Later',
        ]);
        expect([gap, ...staged]).toEqual([undefined, 'imqueue-broker:drain:1:shop:Staged']);
    });

    it("ignores stray replies and doctor's keys, but not queues that resemble them", async () => {
        const id = `${CONSUMER}-000000000000`;
        const packet = message => JSON.stringify({ from: 'A', id, message });
        const reply = packet({ request: {}, to: id });
        const scanner = createScanner({
            'imq:StrayClient-a-1': reply,
            [`imq:doctor:${id}`]: '',
            'imq:AClient-a-1': packet({ to: id }),
            'imq:BClient-a-1': packet({ request: {} }),
            'shop:Replies': reply,
            [leaseKey(1).replace('imq', 'shop')]: '',
        });

        expect((await scanner.advance(99)).queues).toEqual([
            'imq:AClient-a-1',
            'imq:BClient-a-1',
            'shop:Replies',
            'shop:Orders',
        ]);
    });

    it('inspects a list again if it was empty, and then remembers what it held', async () => {
        const lists = {};
        const scanner = createScanner(lists);

        for (const [first, count] of [
            [null, 0],
            [packets[0], 1],
            [null, 1],
        ]) {
            lists['shop:Orders'] = first;
            expect((await scanner.advance(99)).queues).toHaveLength(count);
        }
    });

    it('only reports lease counts from a complete, recent scan', async () => {
        const scanner = createScanner(Object.fromEntries([1, 2, 3].map(id => [leaseKey(id), ''])));

        expect(await scanner.advance(1)).toMatchObject({
            gap: expect.any(String),
            leases: undefined,
        });
        const { holders, leases } = await scanner.advance(2);

        expect([...leases]).toEqual([['imq:Orders', 3]]);
        expect([...holders.byId.values()]).toEqual([
            { consumer: CONSUMER, count: 3, owner: 'pid:1:host:a', queue: 'imq:Orders' },
        ]);
        jest.advanceTimersByTime(30_000);
        expect((await scanner.advance(1)).leases).toBeUndefined();
    });

    it('reports when a broker has too many queues to track', async () => {
        const lists = Array.from({ length: MAX_QUEUES + 1 }, (_, index) => [`imq:Q${index}`, '']);
        const { gap, queues } = await createScanner(Object.fromEntries(lists)).advance(999);

        expect([queues.length, gap]).toEqual([MAX_QUEUES, 'has more than 1000 queues or lists']);
    });
});

describe('lease holders', () => {
    let heartbeat, holders, indexSize, watch;

    /** Polls after `ms`, and returns each silent holder as `[count, silentMs]`. */
    async function poll(ms, isRead = false) {
        jest.advanceTimersByTime(ms);
        const silent = await watch.findSilent(holders, () => isRead);

        return (silent.get('imq:Orders') ?? []).map(({ count, silentMs }) => [count, silentMs]);
    }

    beforeEach(() => {
        [heartbeat, holders, indexSize] = ['1', new LeaseHolders(), 9];
        watch = new LeaseWatch({
            execute: async command => (command === 'ZCARD' ? indexSize : [CONSUMER, heartbeat]),
        });
    });

    it('are only considered alive while their heartbeat keeps changing', async () => {
        holders.add('imq:Orders', { consumer: CONSUMER });
        expect(await poll(0)).toEqual([[1, 0]]);
        heartbeat = '2';
        expect([await poll(1000), await poll(2000), await poll(5000)]).toEqual([
            [],
            [],
            [[1, 7000]],
        ]);
    });

    it('are all reported, even if the queue has a reader', async () => {
        ['a', 'b', 'b'].forEach(consumer => holders.add('imq:Orders', { consumer }));
        expect(await poll(0, true)).toEqual([
            [1, 0],
            [2, 0],
        ]);
    });

    it('are forgotten once another consumer has taken over', async () => {
        holders.add('imq:Orders', { consumer: CONSUMER });
        await poll(0);
        indexSize = 0;
        expect(await poll(7000)).toEqual([]);
    });

    it('include a stock service only if its lease has expired and nobody reads the queue', async () => {
        [-1, 1000, 1000].forEach(ms => holders.add('imq:Orders', { expiry: Date.now() + ms }));
        expect([await poll(0, true), await poll(0, false)]).toEqual([[], [[1, 0]]]);
    });
});

it.each([
    [0, 2],
    [3, 2],
    [2500, 2],
])(
    'counts %i leases, ignoring %i index entries that have no message',
    async (leases, emptyPops) => {
        const index = [...Array(leases).fill('lease'), ...Array(emptyPops).fill('pop')];
        const commands = {
            EXISTS: (...keys) => keys.filter(key => key === 'lease').length,
            ZCARD: () => index.length,
            ZRANGE: (key, start) =>
                key === 'imq:Orders:lease-heartbeats' ? [CONSUMER] : index.slice(start),
        };
        const execute = async (command, ...args) => commands[command](...args);

        expect(await countLeases({ execute }, 'imq:Orders')).toBe(leases);
    },
);
