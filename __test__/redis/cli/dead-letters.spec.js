'use strict';

const { hash } = require('node:crypto');

const { push, simulate } = require('../../support/simulated-fleet/index.js');

const DEAD = 'imq:Q:dead-letters';
const letter = id => JSON.stringify({ id, from: 'Shop', message: { method: 'pay' } });
const bury = (ids, key = DEAD) => ['LPUSH', key, ...[...ids].map(letter)];
const REASONS = `${DEAD}:reasons`;
const thrown = message => ({ cause: 'error', error: { message, name: 'Error', stack: 'at pay' } });
const explain = (ids, reason = thrown('no')) => [
    'HSET',
    REASONS,
    ...[...ids].flatMap(id => [hash('sha1', letter(id)), JSON.stringify(reason)]),
];
const oldestFirst = async (broker, key) =>
    (await broker.call('LRANGE', key, 0, -1))
        .map(text => JSON.parse(text).id)
        .toReversed()
        .join('');

it('lists the dead letters of every queue, newest first, even if one is corrupt', async () => {
    const fleet = await simulate({
        data: [`LPUSH ${DEAD} {`, bury('xy'), bury('z', 'imq:Z:dead-letters')],
        password: 'secret',
    });

    expect(
        await fleet.run('dead-letters --limit 4', { env: { REDIS_PASSWORD: 'secret' } }),
    ).toMatchObject({
        code: 0,
        lines: [
            'QUEUE  ID             SENDER  METHOD  BYTES  BROKER',
            'Q      y              Shop    pay     51     a:1',
            'Q      x              Shop    pay     51     a:1',
            'Q      (undecodable)  -       -       1      a:1',
            'Z      z              Shop    pay     51     a:1',
            'Found 4 dead letters on 1 broker.',
        ],
    });
    expect(fleet.brokers[0].connections.at(-1).status).toBe('end');
});

it('applies --limit across brokers, and includes the content in JSON', async () => {
    const fleet = await simulate(
        { data: [`LPUSH ${DEAD} {`] },
        { data: [bury('x\x9b')] },
        { data: [bury('z')] },
    );

    expect(await fleet.json('dead-letters Q --limit 2')).toMatchObject({
        deadLetters: [
            { base64: 'ew==' },
            { broker: 'b:1', id: '\x9b', message: { method: 'pay' } },
        ],
        exit: 0,
        total: 4,
    });
});

describe('a deeply nested dead letter', () => {
    const nested = depth => `${'['.repeat(depth)}1${']'.repeat(depth)}`;

    it.each(['id', 'from', 'message'])('is listed as undecodable if its %s is', async field => {
        const deep = `{"${field}":${nested(20_000)}}`;
        const fleet = await simulate({ data: [['LPUSH', DEAD, deep], bury('x')] });

        expect(await fleet.json('dead-letters')).toMatchObject({
            deadLetters: [
                { id: 'x' },
                { base64: btoa(deep), error: expect.stringContaining('nested') },
            ],
            exit: 0,
        });
    });

    it('is shown in full at 1,000 levels', async () => {
        const fleet = await simulate({ data: [['LPUSH', DEAD, `{"message":${nested(1000)}}`]] });
        const { deadLetters } = await fleet.json('dead-letters');

        expect(JSON.stringify(deadLetters[0].message)).toBe(nested(1000));
    });

    it('can still be requeued by its ID', async () => {
        const deep = `{"id":"x","message":${nested(20_000)}}`;
        const fleet = await simulate({ data: [['LPUSH', DEAD, deep]] });

        expect(await fleet.json('requeue Q --id x')).toMatchObject({ exit: 0, requeued: 1 });
    });
});

it('requeues one dead letter by ID, or all of them in order', async () => {
    const fleet = await simulate(
        { data: [bury('w', 'imq:Q'), bury('xyz')] },
        { data: [bury('o'), bury('y', 'imq:Mail:dead-letters')] },
    );
    const lists = () =>
        Promise.all(
            fleet.brokers.flatMap(broker => ['imq:Q', DEAD].map(key => oldestFirst(broker, key))),
        );

    expect(await fleet.json('requeue Q --id y')).toMatchObject({ exit: 0, requeued: 1 });
    expect(await lists()).toEqual(['wy', 'xz', '', 'o']);
    expect(await fleet.json('requeue Q')).toEqual({
        asked: 2,
        exit: 0,
        problems: [],
        requeued: 3,
        unknown: [],
    });
    expect(await lists()).toEqual(['wyxz', '', 'o', '']);
});

describe('reasons', () => {
    const details = { attempts: 5, process: 'pid:7:host:api', time: Date.UTC(2030, 0) };

    it('appear below their dead letters, and in full in JSON', async () => {
        const reason = { ...thrown('mail is down'), ...details };
        const fleet = await simulate({
            data: [bury('xyz'), explain('z', reason), explain('x', { cause: 'crash' })],
        });

        expect((await fleet.run('dead-letters')).lines).toEqual([
            'QUEUE  ID  SENDER  METHOD  BYTES  BROKER',
            'Q      z   Shop    pay     51     a:1',
            '  Error: mail is down [5 attempts, 2030-01-01T00:00:00Z, pid:7:host:api]',
            'Q      y   Shop    pay     51     a:1',
            'Q      x   Shop    pay     51     a:1',
            '  The process crashed',
            'Found 3 dead letters on 1 broker.',
        ]);
        expect((await fleet.json('dead-letters')).deadLetters.map(it => it.reason)).toEqual([
            reason,
            undefined,
            { cause: 'crash' },
        ]);
    });

    it('are grouped across brokers and past --limit, without those of removed letters', async () => {
        const ids = Array.from({ length: 250 }, (_, id) => String(id));
        const fleet = await simulate(
            { data: [bury(ids), explain(ids, thrown('no user 1')), explain('g', thrown('gone'))] },
            { data: [bury('xy'), explain('x', thrown('no user 2')), explain('y')] },
            { data: [bury('pq')] },
        );

        expect((await fleet.run('dead-letters --limit 1')).lines.slice(3)).toEqual([
            '',
            'QUEUE  COUNT  REASON',
            'Q      251    Error: no user *',
            'Q      2      No reason is available',
            'Q      1      Error: no',
            '',
            expect.stringContaining('Found 254 '),
        ]);
        expect((await fleet.json('dead-letters --limit 1')).errors[0]).toEqual({
            count: 251,
            error: 'Error: no user *',
            queue: 'Q',
        });
    });

    it('are only grouped into ten errors per queue', async () => {
        const ids = [...'abcdefghijkl'];
        const fleet = await simulate({
            data: [bury(ids), ...ids.map(id => explain(id, thrown(id)))],
        });

        expect((await fleet.run('dead-letters')).stdout).toMatch(/Error: j\nAnd 2 more/);
    });

    it("can't control the terminal, flood it or break the command", async () => {
        const hostile = `\x1b[2J\x9b\u202e\n${'x'.repeat(10_000)}`;
        const fleet = await simulate({
            data: [
                bury('wxyz'),
                explain('w', { ...thrown(hostile), cause: hostile, process: hostile }),
                explain('x', { attempts: {}, cause: 'error', error: 7, time: 1e300 }),
                explain('y', [null]),
                ['HSET', REASONS, hash('sha1', letter('z')), '{'],
            ],
        });
        const { code, stdout } = await fleet.run('dead-letters');

        expect([code, stdout.length < 1000]).toEqual([0, true]);
        expect(stdout).not.toMatch(/[\x1b\x9b\u202e]/);
    });

    it.each(['dead-letters Q', 'requeue Q', 'discard Q --id x', 'discard Q --all'])(
        'don\'t stop "%s" if their key is a queue',
        async line => {
            const fleet = await simulate({ data: [bury('x'), push(1, REASONS)] });

            expect(await fleet.run(line)).toMatchObject({
                code: 0,
                stdout: expect.stringMatching(/(ed|Found) 1 /),
            });
            expect(await fleet.brokers[0].call('LLEN', REASONS)).toBe(1);
        },
    );

    it("don't quote a bad packet in their summary", async () => {
        const error = { message: '"hunter2" is not valid JSON', name: 'SyntaxError' };
        const fleet = await simulate({
            data: [bury('x'), explain('x', { cause: 'badPacket', error })],
        });

        expect((await fleet.run('dead-letters')).stdout).toMatch(/Bad packet: SyntaxError$/m);
    });

    it.each(['requeue Q', 'discard Q --all'])('go away with "%s", or its --id', async line => {
        const fleet = await simulate({ data: [bury('xyz'), explain('xyz')] });
        const count = () => fleet.brokers[0].call('HLEN', REASONS);

        await fleet.run(`${line.replace(' --all', '')} --id y`);
        expect(await count()).toBe(2);
        await fleet.run(line);
        expect(await count()).toBe(0);
    });
});

describe('discard', () => {
    it('deletes one dead letter by ID, or all of one queue', async () => {
        const other = 'imq:Mail:dead-letters';
        const fleet = await simulate(
            { data: [bury('w', 'imq:Q'), bury('xyz')] },
            { data: [bury('o'), bury('y', other)] },
        );
        const [a, b] = fleet.brokers;

        expect(await fleet.json('discard Q --id y')).toMatchObject({ discarded: 1, exit: 0 });
        expect(await oldestFirst(a, DEAD)).toBe('xz');
        expect(await fleet.json('discard Q --all')).toMatchObject({ discarded: 3, exit: 0 });
        expect([await a.call('KEYS', '*'), await b.call('KEYS', '*')]).toEqual([
            ['imq:Q'],
            [other],
        ]);
        expect(await oldestFirst(a, 'imq:Q')).toBe('w');
    });

    it("leaves @imqueue/job's queue of the same name alone, even when it's repeated", async () => {
        const jobs = 'imq-job:Q:dead-letters';
        const fleet = await simulate({ data: [bury('xy'), bury('z', jobs)] });

        expect(await fleet.json('discard Q --all')).toMatchObject({ discarded: 2, exit: 0 });
        expect(await fleet.run('discard Q --all')).toMatchObject({
            code: 1,
            stdout: expect.stringContaining('Did you mean imq-job:Q?'),
        });
        expect(await oldestFirst(fleet.brokers[0], jobs)).toBe('z');
        expect(await fleet.json('discard imq-job:Q --all')).toMatchObject({ discarded: 1 });
    });

    it('keeps a dead letter that arrives after it has counted them, and its reason', async () => {
        const fleet = await simulate({
            data: [bury('xyz'), explain('z')],
            replies: { LLEN: () => 2 },
        });

        expect(await fleet.json('discard Q --all')).toMatchObject({ discarded: 2, exit: 0 });
        delete fleet.brokers[0].replies.LLEN;
        expect((await fleet.json('dead-letters Q')).deadLetters).toMatchObject([
            { id: 'z', reason: thrown('no') },
        ]);
    });

    it.each(['discard Q', 'discard Q --all --id x'])('rejects "%s"', async line => {
        const fleet = await simulate({ data: [bury('x')] });

        expect(await fleet.run(line)).toMatchObject({
            code: 2,
            stderr: 'error: discard needs either --id or --all\n',
        });
        expect(await oldestFirst(fleet.brokers[0], DEAD)).toBe('x');
    });
});

it.each([
    ['dead-letters', 0, 'Found 0 dead letters', { data: [] }],
    ['dead-letters Q --limit 1', 0, 'Showing the first 1.', {}],
    ['dead-letters --wait 20', 0, 'Found 2 ', { heartbeat: { at: 17_000 } }],
    ['dead-letters Typo', 1, '✗ No queue has that name', {}],
    ['requeue Typo --id z', 1, '✗ No queue has that name', {}],
    ['requeue Q --id z --wait 1', 1, '✗ Q has no dead letter that matches --id', {}],
    ['discard Typo --all', 1, '✗ No queue has that name', {}],
    ['discard Q --id z', 1, '✗ Q has no dead letter that matches --id', {}],
    ['discard Q --all', 0, 'Discarded 0 messages on 1 broker.', { data: [push(1)] }],
    ['discard Q --all', 0, 'Discarded 2 messages', { replies: { LLEN: () => 3 } }],
    ['requeue Q', 0, 'Requeued 0 messages on 1 broker.', { data: [push(1)] }],
    // Someone else took a letter after we counted them.
    ['requeue Q', 0, 'Requeued 2 messages', { replies: { LLEN: () => 3 } }],
    ['requeue Mail', 0, 'Requeued 1 message', { data: [bury('x', 'imq-job:Mail:dead-letters')] }],
    [
        'requeue Q',
        1,
        'a:1 has dead letters staged by a drain',
        { data: [push(1, `imqueue-broker:drain:1:${DEAD}`)] },
    ],
    ['requeue Q', 0, 'Requeued 0 messages', { data: [push(1, 'imqueue-broker:drain:1:imq:Q')] }],
])('"%s" exits with %i and says "%s"', async (line, expected, text, broker) => {
    const { code, lines } = await (await simulate({ data: [bury('xy')], ...broker })).run(line);

    expect([code, lines.at(-1)]).toEqual([expected, expect.stringContaining(text)]);
});

it.each(['requeue Q --id x', 'dead-letters Q'])(
    '"%s" blames a failing broker, not its arguments',
    async line => {
        const replies = { EVAL: 'ERR \u202e', LRANGE: 'ERR \u202e' };
        const fleet = await simulate({ data: [bury('x')], replies });

        expect(await fleet.json(line)).toMatchObject({
            asked: 0,
            exit: 1,
            problems: [],
            unknown: [expect.stringContaining('a:1 failed LRANGE')],
        });
        expect(fleet.cli.stdout).not.toContain('\u202e');
    },
);

it("doesn't connect to a broker that is no longer announced or listed", async () => {
    const fleet = await simulate(
        { heartbeat: { endsWith: 'lapsed' } },
        { isListed: false },
        { isListed: false },
    );

    fleet.dns.pool = ['b', 'c'];
    fleet.clock.sleep(1000).then(() => fleet.dns.pool.shift());
    expect((await fleet.json('dead-letters --brokers dns+pool:1 --port 9')).unknown.sort()).toEqual(
        ['a:1 is no longer announced', 'b:1 is no longer listed'],
    );
    expect(fleet.brokers.map(({ connections }) => connections.length)).toEqual([1, 1, 2]);
});
