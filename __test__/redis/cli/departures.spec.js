'use strict';

// What `serve` says about a broker that leaves or restarts.

const { times } = require('../../../harness/helpers.js');
const { START } = require('../../support/simulated-fleet/cli.js');
const {
    client,
    push,
    repeat,
    simulate,
    summarize,
} = require('../../support/simulated-fleet/index.js');

const DRAINING = 'SET imqueue-broker:drain 1';
const LEASE = push(1, `imq:Q:worker:0b9e7c52-3f41-4d6a-9c1e-5a7d2e8f4b60:${2 * START}`);
const holding = (...data) => ({ clients: [client()], data, heartbeat: {} });
const lost = ({ problems }) => problems.filter(({ code }) => code === 'lost');

/** The last broker is a spare, which isn't announced yet. */
async function serve(...brokers) {
    const fleet = await simulate(...brokers, holding(), { clients: [client()], isListed: false });

    await fleet.serve();
    return [fleet, ...fleet.brokers];
}

async function kill(fleet, broker) {
    broker.isDown = true;
    fleet.remove(broker, 'leaving');
    return fleet.after(2);
}

/** Resolves with the brokers that are still reported an hour from now. */
async function later(fleet) {
    await fleet.after(3);
    fleet.clock.skip(3_600_000);
    return lost(await fleet.after(2)).map(({ subject }) => subject);
}

describe('a lost broker', () => {
    it.concurrent('is an error for ten minutes, and then a warning until it is replaced', async () => {
        const [fleet, a, , spare] = await serve(
            holding(
                push(3),
                push(2, 'imq:Q:dead-letters'),
                `ZADD imq:Q:delayed ${2 * START} x`,
                LEASE,
            ),
        );
        const text =
            'lost: a:1 is no longer announced and is refusing connections. It had 7 messages when last seen';

        await kill(fleet, a);
        fleet.clock.skip(596_000);
        expect((await fleet.after(1)).problems.map(summarize)).toEqual([`error ${text}`]);
        expect((await fleet.after(2)).problems.map(summarize)).toEqual([`warning ${text}`]);
        fleet.announce(spare);
        expect(await fleet.after(3)).toMatchObject({ missingBrokers: 0, problems: [] });
    });

    it.concurrent.each([
        ['was empty', holding(), []],
        ['only had a lease', holding(LEASE), ['a:1']],
        ['died in the middle of a drain', holding(DRAINING, push(1)), ['a:1']],
        ['was drained', holding(DRAINING, LEASE), []],
    ])(
        'only leaves a lasting warning if it had messages: one that %s',
        async (_, broker, expected) => {
            const [fleet, a] = await serve(broker);

            await kill(fleet, a);
            expect(await later(fleet)).toEqual(expected);
        },
    );

    it.concurrent('is forgotten if its replacement came first', async () => {
        const [fleet, a, , spare] = await serve(holding(push(1)));

        a.isDown = true;
        await fleet.after(2);
        fleet.announce(spare);
        await fleet.after(2);
        await kill(fleet, a);
        expect(await later(fleet)).toEqual([]);
    });

    it.concurrent.each([
        ['just before', 0, ['b:1']],
        ['an hour before', 3_600_000, []],
    ])(
        'is only replaced after an empty one if that has just left (%s)',
        async (_, ms, expected) => {
            const [fleet, a, b, , spare] = await serve(holding(), holding(push(1)));

            await kill(fleet, a);
            fleet.clock.skip(ms);
            await kill(fleet, b);
            fleet.announce(spare);
            expect(await later(fleet)).toEqual(expected);
        },
    );

    it.concurrent('outlasts a hundred others that come and go', async () => {
        const [fleet, a] = await serve(holding(push(1)));
        const others = times(100, id => ({ host: `x${id}` }));

        await kill(fleet, a);
        for (const other of others) {
            fleet.announce(other);
            fleet.remove(other, 'lapsed');
        }
        expect(await later(fleet)).toEqual(['a:1']);
    });

    it.concurrent('gives a lower bound if it had too many queues to count', async () => {
        const [fleet, a] = await serve(holding(repeat(1001, '"lpush", "imq:" .. i, ""')));

        await fleet.after(2);
        expect(lost(await kill(fleet, a))[0].message).toMatch(/It had at least \d+ messages/);
    });
});

it.concurrent('counts a draining broker more often than the rest of a large fleet', async () => {
    const queues = repeat(400, '"lpush", "imq:" .. i, ""');
    const fleet = await simulate({ data: [DRAINING, queues] }, ...times(9, () => ({})));
    const counts = index => fleet.brokers[index].calls('SMEMBERS').length;

    await fleet.serve();
    await fleet.after(3);
    expect(counts(0)).toBeGreaterThan(counts(1));
});

describe('a restart', () => {
    const HAD = 'It had 5 messages when last seen';
    const UNSURE = `${HAD}, and has 0 now. The rest were either consumed or not saved`;
    const EMPTY = { aof_enabled: 0, rdb_last_load_keys_loaded: 0 };
    const aof = (base, current) => ({
        ...EMPTY,
        aof_base_size: base,
        aof_current_size: current,
        aof_enabled: 1,
    });

    it.concurrent.each([
        ['without persistence', EMPTY, 0, `restarted without its data. ${HAD}`],
        ['with new messages already', EMPTY, 9, `restarted without its data. ${HAD}`],
        ['with a new disk', aof(0, 0), 0, `restarted without its data. ${HAD}`],
        ['whose saved messages are consumed at once', aof(88, 500), 0, 'restarted'],
        ['from a full snapshot', { rdb_last_load_keys_loaded: 1 }, 5, 'restarted'],
        [
            'from a snapshot that may be old',
            { rdb_last_load_keys_loaded: 1 },
            0,
            `restarted. ${UNSURE}`,
        ],
        [
            'that is really a failover',
            { ...EMPTY, uptime_in_seconds: 900 },
            5,
            'replaced by another server',
        ],
    ])('%s is one event', async (_, info, left, text) => {
        const fleet = await simulate({ data: [push(5)], info: { run_id: 1 } });
        const [a] = fleet.brokers;

        await fleet.serve();
        await a.call('DEL', 'imq:Q');
        await (left && a.call(...push(left)));
        a.info = { run_id: 2, uptime_in_seconds: 1, ...info };
        expect((await fleet.after(4)).changes.map(it => it.text)).toEqual([text, 'listed']);
    });

    it.concurrent("doesn't count a backlog that was consumed before it", async () => {
        const fleet = await simulate({ data: [push(5)], info: { run_id: 1 } });
        const [a] = fleet.brokers;

        await fleet.serve();
        await a.call('DEL', 'imq:Q');
        await fleet.after(1);
        a.info = { run_id: 2, ...EMPTY };
        expect((await fleet.after(2)).changes.map(it => it.text)).toEqual(['restarted', 'listed']);
    });
});
