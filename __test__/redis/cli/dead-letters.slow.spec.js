'use strict';

const { Redis } = require('ioredis');

const { readInfo } = require('../../../harness/info.js');
const { encode } = require('../../../lib/queue/packet.js');
const { exit, scenarios } = require('../../support/cli.js');

const [QUEUE, DEAD] = ['imq:Orders', 'imq:Orders:dead-letters'];
const HOSTILE = '\x1b[2J\x9b\u202e';

const scenario = scenarios({ isListed: true });
const packet = (id, options = {}) =>
    encode({ id, message: { method: 'pay' }, from: 'Shop' }, options);
const bury = (broker, packets, key = DEAD) => broker.call('LPUSH', key, ...packets);
const many = count => Array.from({ length: count }, (_, id) => packet(String(id)));
const oldestFirst = async (broker, key) => (await broker.call('LRANGE', key, 0, -1)).toReversed();

scenario(
    'lists dead letters without counting them as waiting',
    async ({ brokers: [a, b], run }) => {
        await bury(a, [packet('plain'), packet('gzip', { useGzip: true }), packet(HOSTILE)]);
        await bury(b, [packet('zstd', { compressAbove: 1 }), `garbage${HOSTILE}`]);
        await bury(b, [packet('job')], 'imq-job:Mail:dead-letters');
        await bury(b, [packet('reply')], 'imq:Client-api-0:client:dead-letters');
        const lines = [
            'queues',
            'doctor',
            'dead-letters',
            'dead-letters Orders --json',
            'dead-letters Mail',
        ];
        const [queues, doctor, table, json, job] = await Promise.all(
            lines.map(it => run(it.split(' '))),
        );

        expect(queues).toEqual(exit(0, /LEASED +DEAD .*\n.*\nOrders( +0){5} +5 /));
        expect(doctor).toEqual(
            exit(0, /! queues: .* dead letter.*\[deadLetters\]\n.*\n.* dead-letters Orders /),
        );
        expect(queues.stdout + doctor.stdout).not.toMatch(/but no consumer|:dead-letters/);
        expect(table).toEqual(
            exit(0, `Orders +plain +Shop +pay +${packet('plain').length} +${a.address}\n`),
        );
        for (const text of [
            ' gzip ',
            ' zstd ',
            ' reply ',
            '(undecodable)',
            '7 dead letters on 2 brokers',
        ]) {
            expect(table.stdout).toContain(text);
        }
        expect(table.stdout + json.stdout).not.toMatch(/[\x1b\x9b\u202e]/);
        expect(
            JSON.parse(json.stdout).deadLetters.filter(it => it.broker === a.address),
        ).toMatchObject(
            [HOSTILE, 'gzip', 'plain'].map(id => ({
                id,
                message: { method: 'pay' },
                queue: 'Orders',
            })),
        );
        expect(job).toEqual(exit(0, /imq-job:Mail +job .*\nFound 1 dead letter /));
    },
);

scenario(
    'requeues packets byte for byte, even when Redis is full',
    async ({ brokers: [a, b], keep, run }) => {
        const [zipped, binary] = [
            packet('gzip', { useGzip: true }),
            Buffer.from([0xff, 0x20, 0x0a]),
        ];
        const redis = new Redis(a.address);

        keep({ close: () => redis.disconnect() });
        await a.call('LPUSH', QUEUE, 'waiting');
        await bury(a, [binary, zipped, ...many(50)]);
        await bury(b, [packet('other')]);
        await a.call('CONFIG', 'SET', 'maxmemory', '1');

        expect(await run(['requeue', 'Orders', '--id', 'gzip'])).toEqual(
            exit(0, /Requeued 1 message /),
        );
        expect(await run(['requeue', 'Orders'])).toEqual(
            exit(0, /Requeued 52 messages on 2 brokers/),
        );
        expect((await redis.lrangeBuffer(QUEUE, 0, -1)).toReversed()).toEqual(
            ['waiting', zipped, binary, ...many(50)].map(it => Buffer.from(it)),
        );
        expect([await b.call('KEYS', '*'), await a.call('KEYS', '*')]).toEqual([[QUEUE], [QUEUE]]);
    },
);

scenario(
    'requeues each message once, even if commands race or are killed',
    async ({ brokers: [a], keep, run, start }) => {
        const packets = many(10_000);
        const redis = new Redis(a.address);

        keep({ close: () => redis.disconnect() });
        await bury(a, packets);
        expect(await run(['dead-letters'])).toEqual(
            exit(
                0,
                /\nQUEUE.*\nOrders +9999 (.*\n){100}\n(.*\n){3}Found 10000 .* Showing the first 100\./,
            ),
        );
        const killed = start(['requeue', 'Orders']);
        await redis.blmove(QUEUE, QUEUE, 'RIGHT', 'RIGHT', 20);
        killed.signal('SIGKILL');
        const results = await Promise.all([1, 2].map(() => run(['requeue', 'Orders'])));

        expect(results).toMatchObject([{ code: 0 }, { code: 0 }]);
        expect(await oldestFirst(a, QUEUE)).toEqual(packets);
    },
);

scenario('lists and requeues small dead letters in pages', async ({ brokers: [a], run }) => {
    await bury(a, many(5000));
    const { stdout } = await run(['dead-letters', '--json', '--limit', 5000]);
    const ids = JSON.parse(stdout).deadLetters.map(({ id }) => Number(id));

    expect(ids.toReversed()).toEqual([...Array(5000).keys()]);
    expect(await run(['requeue', 'Orders'])).toEqual(exit(0, /Requeued 5000 /));
    expect(await readInfo(a, 'total_reads_processed')).toBeLessThan(1000);
});

scenario('discards dead letters when Redis is full', async ({ brokers: [a], run }) => {
    await bury(a, many(3));
    await a.call('CONFIG', 'SET', 'maxmemory', '1');
    expect(await run(['discard', 'Orders', '--id', '1'])).toEqual(exit(0, /Discarded 1 /));
    expect(await run(['discard', 'Orders', '--all'])).toEqual(exit(0, /Discarded 2 /));
    expect(await a.call('KEYS', '*')).toEqual([]);
});

scenario('lists dead letters without EVAL', async ({ brokers: [a], run }) => {
    await bury(a, many(3));
    await a.call('ACL', 'SETUSER', 'default', '-eval');
    expect((await run(['dead-letters'])).stdout).toMatch(
        /\nOrders +2 .*\nOrders +1 .*\nOrders +0 /,
    );
});

scenario('requeues every identical copy of an ID', async ({ brokers: [a], run }) => {
    await bury(
        a,
        ['twice', 'x', 'twice', 'y'].map(id => packet(id)),
    );
    expect(await run(['requeue', 'Orders', '--id', 'twice'])).toEqual(exit(0, /Requeued 2 /));
    expect(await oldestFirst(a, DEAD)).toEqual([packet('x'), packet('y')]);
});

scenario('lists 100 MB of dead letters with a 64 MB heap', async ({ brokers: [a], run }) => {
    const large = encode({ id: 'large', message: 'x'.repeat(5_000_000), from: 'Shop' }, {});
    const env = { NODE_OPTIONS: '--max-old-space-size=64' };

    await a.call(
        'EVAL',
        'for i = 1, 20 do redis.call("lpush", KEYS[1], ARGV[1]) end',
        1,
        DEAD,
        large,
    );
    // Small ones come first, which says nothing about the size of the rest.
    await bury(a, many(70));
    await a.call('CONFIG', 'SET', 'client-output-buffer-limit', 'normal 16mb 0 0');
    expect(await run(['dead-letters'], { env })).toEqual(
        exit(0, /(Orders +large .*\n){20}\nQUEUE +COUNT.*\n.*\n\nFound 90 /),
    );
});

scenario(
    'leaves a message that becomes a dead letter again during the requeue',
    async ({ brokers: [a], keep, run }) => {
        const redis = new Redis(a.address);

        keep({ close: () => redis.disconnect() });
        await bury(a, many(2000));
        const died = redis.blmove(QUEUE, DEAD, 'RIGHT', 'LEFT', 20);

        expect(await run(['requeue', 'Orders'])).toEqual(exit(0, /Requeued 2000 /));
        expect(await oldestFirst(a, DEAD)).toEqual([await died]);
    },
);

scenario(
    'reports which command in the requeue script is forbidden',
    async ({ brokers: [a], run }) => {
        await bury(a, [packet('a')]);
        await a.call('ACL', 'SETUSER', 'default', '-lpos');
        expect(await run(['requeue', 'Orders'])).toEqual(exit(1, `${a.address} forbids LPOS`));
    },
);

scenario(
    'reports each broker that fails, and loses no messages',
    async ({ brokers: [a, b], fleet, run }) => {
        const [frozen, staged] = await Promise.all([fleet.add(), fleet.add()]);

        await Promise.all([a, b].map(broker => bury(broker, [packet('a')])));
        await bury(staged, [packet('a')], `imqueue-broker:drain:1:${DEAD}`);
        await a.call('SET', QUEUE, 'no list');
        frozen.freeze();
        expect(await run(['dead-letters'])).toEqual(exit(1, `${frozen.address} is not responding`));
        const { code, stdout } = await run(['requeue', 'Orders', '--json']);

        expect([code, JSON.parse(stdout).unknown.sort()]).toEqual([
            1,
            [
                `${a.address} has a key of the wrong type`,
                `${frozen.address} is not responding`,
                `${staged.address} has dead letters staged by a drain`,
            ].sort(),
        ]);
        expect([await a.call('LLEN', DEAD), await b.call('LLEN', QUEUE)]).toEqual([1, 1]);
    },
);
