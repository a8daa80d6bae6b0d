'use strict';

const { times } = require('../../../harness/helpers.js');
const { START } = require('../../support/simulated-fleet/cli.js');
const { packets } = require('../../support/fixtures/keys.json');
const { client, push, repeat, simulate } = require('../../support/simulated-fleet/index.js');

const ID = '0b9e7c52-3f41-4d6a-9c1e-5a7d2e8f4b60';
const lease = (queue, id = 0) => push(1, `${queue}:worker:${ID}:${2 * START + id}`);
const packet = (key, message) => ['LPUSH', key, JSON.stringify({ from: 'A', id: ID, message })];
const names = ({ queues }) => queues.map(({ name }) => name);

it('succeeds with an empty broker, and fails without one', async () => {
    expect(await (await simulate({})).run('queues')).toMatchObject({
        code: 0,
        lines: ['No queues found with consumers or messages.'],
    });
    expect(await (await simulate()).json('queues --wait 20')).toMatchObject({
        exit: 1,
        unknown: ['still listening for brokers'],
    });
});

it.each([
    ['brokers', 0, ['BROKER  STATE', 'a:1     listed'], [/^BATCHES/]],
    ['queues', 1, ['QUEUE  CONSUMERS', '\uFFFD      0'], [/^Queue figures/, /^A busy queue/]],
])(
    '%s exits with %i after the columns that fit, problems, gaps and notes',
    async (command, code, table, notes) => {
        const fleet = await simulate({
            data: [push(1, 'imq:\x9b:dead-letters')],
            replies: { INFO: 'NOPERM' },
        });

        expect(await fleet.run(command, { terminal: { columns: 16 } })).toMatchObject({
            code,
            lines: [
                ...table,
                '! \uFFFD has 1 dead letter',
                '! \uFFFD has no consumer',
                '? Incomplete: a:1 forbids INFO',
                '',
                ...notes.map(note => expect.stringMatching(note)),
            ],
        });
        expect(await fleet.json(command)).toMatchObject({
            [command]: [{}],
            exit: code,
            problems: [{ subject: '\x9b' }, {}],
            unknown: ['a:1 forbids INFO'],
        });
    },
);

it('has figures for each broker in address order, and their totals', async () => {
    const data = [
        push(5),
        push(1, 'imq:Q:dead-letters'),
        `ZADD imq:Q:delayed 1 a 1 b ${START} c ${2 * START} d`,
    ];
    const counts = { dead: 1, delayed: 4, due: 3, overdue: 2, waiting: 5 };
    // The first two are containers with the same pid and hostname.
    const clients = idle => [client(), client(), client({ host: 'y', idle })];
    const fleet = await simulate(
        { clients: clients(5), data, host: 'a10' },
        { clients: clients(4), data: [...data, lease('imq:Q'), lease('imq:Q', 1)], host: 'a9' },
    );
    const { exit, queues } = await fleet.json('queues');

    expect(exit).toBe(0);
    expect(queues).toMatchObject([
        { consumers: 3, dead: 2, delayed: 8, due: 6, leased: 2, overdue: 4, waiting: 10 },
    ]);
    expect(queues[0].brokers).toEqual([
        { ...counts, address: 'a9:1', consumers: 3, leased: 2 },
        { ...counts, address: 'a10:1', consumers: 2, leased: 0 },
    ]);
});

it('finds queues by prefix or content, and lists their real names in natural order', async () => {
    const reply = { request: {}, to: ID };
    const queues = [
        ...['imq:Q10', 'imq:Q9', 'imq:x:Q', 'imq:A B', 'imq-job:Mail'].map(key => push(1, key)),
        push(1, 'imq:Failed:dead-letters'),
        push(1, 'imqueue-broker:drain:1:shop:Staged'),
        ['ZADD', 'shop:Later:delayed', 1, packets[0]],
        lease('shop:Leased'),
        packet('imq:BClient-a-1', { to: ID }),
        packet('imq:CClient-a-1', { request: {} }),
        packet('shop:Orders', 1),
        packet('shop:Replies', reply),
    ];
    const others = [
        packet('imq:OrdersClient-a-1:client', 1),
        packet('imq:StrayClient-a-1', reply),
        push(1, `imq:doctor:${ID}`),
        push(1, 'imqx:alice'),
    ];
    const fleet = await simulate({
        clients: [client({ queue: 'A B' })],
        data: [...queues, ...others],
    });

    expect(names(await fleet.json('queues')).join()).toBe(
        'imq-job:Mail,A B,BClient-a-1,CClient-a-1,Failed,Q9,Q10,imq:x:Q,' +
            'shop:Later,shop:Leased,shop:Orders,shop:Replies,shop:Staged',
    );
    expect(names(await fleet.json('queues --prefix imqx'))).toContain('alice');
});

it.each([
    ...['SCAN', 'CLIENT LIST', 'LLEN'].map(name => [
        `b:1 forbids ${name}`,
        '',
        { replies: { [name]: 'NOPERM' } },
    ]),
    [
        'b:1 forbids CLIENT SETNAME',
        '',
        {
            clients: ['id=1 name= age=9 idle=0 flags=b cmd=brpop'],
            replies: { 'CLIENT SETNAME': 'NOPERM' },
        },
    ],
    ['b:1 is refusing connections', '', { isDown: true }],
    ['dns+pool:1 could not be resolved', '--brokers a:1,dns+pool:1', {}],
])('shows lower bounds if %s', async (reason, args, broker) => {
    const fleet = await simulate({ clients: [client()], data: [push(3)] }, broker);
    const {
        exit,
        queues: [queue],
        unknown,
    } = await fleet.json(`queues ${args}`);

    expect([exit, unknown]).toEqual([1, [reason]]);
    expect(queue.atLeast).toMatchObject({ consumers: 1, leased: 0, waiting: 3 });
    expect([queue.consumers, queue.leased, queue.waiting]).toContain(null);
});

it('treats a forbidden queue as unknown, and still counts the rest', async () => {
    const fleet = await simulate({
        data: [push(2), push(1, 'imq:R'), 'SET imq:Q:delayed x'],
        replies: { 'imq:New': 'NOPERM', 'imq:R': 'NOPERM', EXISTS: 'MOVED', SMEMBERS: 'NOPERM' },
    });

    await fleet.serve();
    expect(await fleet.after(0)).toMatchObject({
        brokers: [{ atLeast: { waiting: 2 }, isWritable: true, waiting: null }],
        queues: [{ waiting: 2 }, { waiting: null }],
        unknown: ['a:1 has not reported counts for imq:R'],
    });
    expect(await fleet.get('/queues.json?queue=New')).toEqual({
        error: 'a:1 forbids access to imq:New',
    });
});

it('says when there are too many queues to count', async () => {
    const fleet = await simulate({
        clients: [client()],
        data: [repeat(1001, '"lpush", "imq:" .. i, ""')],
        replies: { SMEMBERS: 'LOADING' },
    });

    expect((await fleet.json('requeue Q')).unknown).toEqual(
        expect.arrayContaining([
            'a:1 has more than 1000 queues or lists',
            expect.stringMatching(/^only 1000 of 100[12] queues are counted/),
        ]),
    );
});

it.each(['imq', 'shop'])(
    'counts the queues with dead letters first, with the prefix %s',
    async prefix => {
        const failing = ['A', 'B', 'C', 'D', 'E', 'F'].map(name => `${prefix}:${name}`);
        const fleet = await simulate({
            clients: times(1000, queue => client({ queue })),
            data: [
                repeat(1900, `"lpush", "${prefix}:" .. i, ""`),
                ...failing.map(key => packet(`${key}:dead-letters`, 1)),
            ],
        });
        const { queues } = await fleet.json('queues');

        expect([queues.length, queues.filter(({ dead }) => dead).length]).toEqual([1000, 6]);
    },
);

it('counts a queue on every broker, even if it was only found on a slow one', async () => {
    // The first broker's second poll is still running when the second broker responds.
    const slow = (key, ...delays) => ({
        data: [push(1, `${key}:dead-letters`)],
        replies: { LPUSHX: () => fleet.clock.sleep(delays.shift() ?? 1) },
    });
    const fleet = await simulate(slow('imq:Q', 900, 900), slow('imq:R', 1500));

    expect(await fleet.json('dead-letters')).toMatchObject({ total: 2, unknown: [] });
});

it('inspects a list again if it was empty, and then remembers what it held', async () => {
    const elements = [null, packets[0]];
    const fleet = await simulate({
        data: [push(1, 'shop:Q')],
        replies: { LINDEX: () => elements.shift() },
    });

    await fleet.serve();
    expect(names(await fleet.after(0))).toEqual(['shop:Q']);
});

describe('on a broker with many keys', () => {
    const LARGE = { clients: [client()], data: [lease('imq:Q'), repeat(12_000, '"set", i, ""')] };

    it.each(['queues', 'dead-letters', 'doctor'])('%s finishes its scan', async command => {
        const { code, stdout } = await (await simulate(LARGE)).run(command);

        expect([code, stdout]).toEqual([0, expect.not.stringContaining('being scanned')]);
    });

    it('serve only reports leases from a complete, recent scan', async () => {
        const fleet = await simulate(LARGE);
        const error = 'a:1 is still being scanned for queues without a consumer';

        await fleet.serve();
        expect(await fleet.after(0)).toMatchObject({
            queues: [{ leased: null }],
            unknown: [error],
        });
        expect(
            await Promise.all(
                ['', '?queue=shop:Q', '?queue=Q'].map(query => fleet.get(`/queues.json${query}`)),
            ),
        ).toEqual([{ error }, { error }, { Q: 0 }]);
        await fleet.after(3);
        fleet.clock.skip(22_000);
        expect((await fleet.after(1)).queues).toMatchObject([{ leased: 1 }]);
        expect((await fleet.after(1)).queues).toMatchObject([{ leased: null }]);
    });
});
