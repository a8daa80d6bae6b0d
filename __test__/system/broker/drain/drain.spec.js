'use strict';

const { mkdirSync, readFileSync } = require('node:fs');
const { join } = require('node:path');
const { gzipSync } = require('node:zlib');
const { RedisQueue } = require('@imqueue/core');

const { silentLogger } = require('../../../../harness/helpers.js');
const { countCommand, readInfo } = require('../../../../harness/info.js');
const { sleep, waitFor } = require('../../../../harness/wait.js');
const { foreignElements } = require('../../../support/fixtures/keys.json');
const { RedisProcess } = require('../../../support/broker.js');
const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');
const { Sender, datagram } = require('../../../support/udp.js');
const { allIds, exit, fill, ids, message, numbers, testFleet } = require('./fleet.js');

const MB = 2 ** 20;

const limited = (megabytes, ...more) => ({ config: ['--maxmemory', `${megabytes}mb`, ...more] });
const isLeaving = broker => broker.sidecar.logged('it is being drained');

const LEASE = `imq:A:worker:a:pid:7:host:api:${Date.now() + 3_600_000}`;

/** Imitates a core 3.4.3 worker that has stopped reading but is still handling a message. */
async function startJob(broker) {
    await broker.call('CLIENT', 'SETNAME', 'imq:Other:writer:pid:7:host:api');
    await broker.call('LPUSH', LEASE, message(0));
}

/** Repeats `step` until the drain finishes, and returns the drain's result. */
async function during(drain, step) {
    while (!(await Promise.race([drain, sleep(20)]))) {
        await step();
    }
    return drain;
}

describe('draining queues', () => {
    testFleet(
        'moves every message in order, including delayed ones and abandoned leases',
        async fleet => {
            const [from, to] = await fleet.brokers(2);
            const due = Date.now() + 100_000;
            await to.call('LPUSH', 'imq:A', message('old'));
            await fill(from, 5000);
            await from.call(
                'ZADD',
                'imq:A:delayed',
                due,
                message('later'),
                'inf',
                message('never'),
            );
            await from.call('LPUSH', `imq:A:worker:b:${due}`, message('leased'));
            await from.call(
                'LPUSH',
                `imq:A:worker:a:pid:1:host:gone:${due + 1}`,
                message('leased later'),
            );

            expect(await fleet.drain(from)).toEqual(
                exit(0, `is empty.*\n.* 5004 messages were moved to ${to.address}$`),
            );
            expect((await from.call('KEYS', '*')).sort()).toEqual([
                'imqueue-broker:drained',
                'imqueue-broker:leaving',
            ]);
            expect(await ids(to)).toEqual(['old', 'leased', 'leased later', ...numbers(5000)]);
            expect(await to.call('ZRANGE', 'imq:A:delayed', 0, -1, 'WITHSCORES')).toEqual([
                message('later'),
                String(due),
                message('never'),
                'inf',
            ]);
            const timers = await Promise.all(
                (await to.call('KEYS', 'imq:A:*:ttl')).map(key => to.call('PEXPIRETIME', key)),
            );
            expect(Math.min(...timers)).toBeGreaterThanOrEqual(due);
            expect(Math.min(...timers)).toBeLessThan(due + 2000);
        },
    );

    testFleet('moves queues under any prefix, and leaves other keys alone', async fleet => {
        const [from, to] = await fleet.brokers(2);
        for (const [prefix, useGzip] of [
            ['shop', false],
            ['zipped', true],
        ]) {
            const sender = new RedisQueue('Sender', {
                host: '127.0.0.1',
                logger: silentLogger,
                port: from.port,
                prefix,
                useGzip,
            });
            await sender.send('Orders', { text: 'é'.repeat(1000) });
            await sender.send('Orders', {}, 100_000);
            await waitFor(() => from.call('EXISTS', `${prefix}:Orders:delayed`));
            await sender.destroy();
        }
        await from.call('LPUSH', 'shop:recent', '{"id":1}');
        await from.call('ZADD', 'bull:mail:delayed', 1, '17');

        expect(await fleet.drain(from, '--dry-run')).toEqual(
            exit(1, /move +shop:Orders: 1 messages.*leave +shop:recent.*target +127/s),
        );
        expect([await to.call('DBSIZE'), await from.call('KEYS', 'imqueue-*')]).toEqual([0, []]);

        expect(await fleet.drain(from)).toEqual(
            exit(1, /left in bull:mail:delayed.*left in shop:recent.*not emptied/s),
        );
        expect((await to.call('KEYS', '*[^l]')).sort()).toEqual([
            'shop:Orders',
            'shop:Orders:delayed',
            'zipped:Orders',
            'zipped:Orders:delayed',
        ]);
        expect(await from.call('EXISTS', 'shop:recent', 'bull:mail:delayed')).toBe(2);
    });

    testFleet("doesn't move keys that only look like queues", async fleet => {
        const [from, to] = await fleet.brokers(2);
        const zipped = foreignElements.map(text => gzipSync(text).toString('latin1'));
        for (const [index, text] of [...foreignElements, ...zipped].entries()) {
            await from.call('LPUSH', `chat:room:${index}`, text);
            await from.call('ZADD', `chat:room:${index}:delayed`, 1, text);
        }
        await from.call('LPUSH', 'audit:log', 'started', message(0));

        expect([await fleet.drain(from), await to.call('DBSIZE')]).toEqual([
            exit(1, 'left in chat:room:0'),
            0,
        ]);
    });

    testFleet('says who keeps writing long before it times out', async fleet => {
        const [from] = await fleet.brokers(2);
        await from.call('CLIENT', 'SETNAME', 'imq:Shop:writer:pid:7:host:api');
        const send = () => from.call('LPUSH', 'imq:A', message(0));

        expect(await during(fleet.drain(from, '--timeout', '7'), send)).toEqual(
            exit(1, /waiting: messages keep arriving from pid:7:host:api\n/),
        );
    });

    testFleet('waits for a running job instead of moving it', async fleet => {
        const [from, to] = await fleet.brokers(2);
        await startJob(from);

        expect(await fleet.drain(from, '--timeout', '9')).toEqual(
            exit(
                1,
                /waiting: jobs are still running in pid:7:host:api.*1 running job.*jobs are still running/s,
            ),
        );
        const drain = fleet.drain(from);
        await drain.process.logged('moving');
        await from.call('DEL', LEASE);
        expect([await drain, await to.call('DBSIZE')]).toEqual([exit(0), 0]);
    });

    testFleet('saves a message that a stopped core 2.x reader would have dropped', async fleet => {
        const [from, to] = await fleet.brokers(2);
        const queue = await new RedisQueue('A', {
            host: '127.0.0.1',
            logger: silentLogger,
            port: from.port,
        }).start();
        const drain = fleet.drain(from);
        await isLeaving(from);
        await queue.destroy();
        await waitFor(async () => !/:reader:/.test(await from.call('CLIENT', 'LIST')));
        await fill(from, 1);

        expect([await drain, await ids(to)]).toEqual([exit(0), [0]]);
    });

    testFleet(
        'uses under 64 MB when large messages follow small ones on a full broker',
        async fleet => {
            const [from, to] = await fleet.brokers(2);
            // A running job keeps the drain alive until we've read its peak memory.
            await startJob(from);
            await fill(from, 3000);
            await fill(from, 100, { size: MB });
            await from.call('CONFIG', 'SET', 'maxmemory', '50mb');
            const drain = fleet.drain(from);
            await waitFor(async () => (await to.call('LLEN', 'imq:A')) === 3100, 60_000);
            const [, peak] = /VmHWM:\s+(\d+) kB/.exec(
                readFileSync(`/proc/${drain.process.pid}/status`, 'utf8'),
            );

            expect(Number(peak)).toBeLessThan(64_000);
            await from.call('DEL', LEASE);
            expect(await drain).toEqual(exit(0));
        },
    );

    testFleet("empties a broker that can't save to disk", async fleet => {
        const [from, to] = await fleet.brokers(2, { config: ['--save', '900', '1'] });
        await fill(from, 10);
        mkdirSync(join(from.dir, 'dump.rdb'));
        await from.call('BGSAVE');
        await from.sidecar.logged('MISCONF');

        expect([await fleet.drain(from), await ids(to)]).toEqual([exit(0), numbers(10)]);
        await expect(from.call('SET', 'a', 'b')).rejects.toThrow('MISCONF');
    });
});

describe('choosing drain targets', () => {
    testFleet('spreads messages according to free memory', async fleet => {
        const [from, ...others] = await fleet.brokers(4, limited(40));
        await fill(from, 5200, { size: 4000 });
        await Promise.all(others.map(broker => fill(broker, 5200, { key: 'imq:B', size: 4000 })));
        expect((await readInfo(from, 'used_memory')) / (40 * MB)).toBeCloseTo(0.55, 1);

        expect(await fleet.drain(from)).toEqual(exit(0));
        for (const broker of others) {
            expect((await readInfo(broker, 'used_memory')) / (40 * MB)).toBeLessThan(0.8);
        }
        expect(await allIds(others)).toEqual(numbers(5200));
    });

    testFleet(
        'changes nothing if the fleet lacks room, and only moves what fits with --stopping',
        async fleet => {
            const [from, to] = [
                await fleet.broker(),
                await fleet.broker(limited(10, '--maxmemory-policy', 'allkeys-lru')),
            ];
            await fill(from, 15_000, { size: 1000 });

            expect(await fleet.drain(from, '--timeout', '600')).toEqual(
                exit(1, /left in imq:A: 15000.*no room/s),
            );
            expect(await from.call('KEYS', '*')).toEqual(['imq:A']);
            expect(from.sidecar.log).not.toMatch('drained');

            expect(await fleet.drain(from, '--stopping', '--timeout', '5')).toEqual(
                exit(1, /no room.* \d{4} messages were moved to/s),
            );
            expect([...(await ids(to)), ...(await ids(from))]).toEqual(numbers(15_000));
            expect(await from.call('PTTL', 'imqueue-broker:leaving')).toBeGreaterThan(30_000);
        },
    );

    testFleet('ignores duplicates and the drained broker in --to', async fleet => {
        const [from, a, b] = await fleet.brokers(3, { announcer: null, ...limited(20) });
        const to = [
            from.address,
            a.address,
            `localhost:${a.port}`,
            ` dns+localhost:${b.port},`,
        ].join();
        await fill(from, 5000, { size: 1000 });

        expect(
            (await fleet.drain(from, '--to', to, '--dry-run')).log.match(/^target /gm),
        ).toHaveLength(2);
        expect(await fleet.drain(from, '--to', to)).toEqual(exit(0, `were moved to ${b.address}`));
        expect(await allIds([a, b])).toEqual(numbers(5000));
        expect(await fleet.drain(from, '--to', `${a.address},dns+b:x`)).toEqual(exit(2, 'entry 2'));
    });

    testFleet('fills a full volatile-lru cache only as a last resort', async fleet => {
        const from = await fleet.broker();
        const to = await fleet.broker(limited(5, '--maxmemory-policy', 'volatile-lru'));
        await to.call(
            'EVAL',
            'for i = 1, 9000 do redis.call("setex", i, 999, ARGV[1]) end',
            0,
            'x'.repeat(1000),
        );
        await fill(from, 1000, { size: 1000 });

        expect(await fleet.drain(from)).toEqual(exit(1, 'no room'));
        await fleet.drain(from, '--stopping', '--timeout', '8');
        expect(await ids(to)).toEqual(numbers(1000));
    });

    testFleet('skips brokers that are full, reject writes or hang', async fleet => {
        const [from, to] = [await fleet.broker(), await fleet.broker(limited(20))];
        await fleet.broker(limited(1));
        await fleet.brokers(2, { config: ['--min-replicas-to-write', '1'] });
        const { port } = fleet.keep(await startFakeTcpServer());
        const sender = fleet.keep(new Sender(fleet.port));
        await fill(from, 10_000);
        const forge = () => sender.send(datagram({ host: '127.0.0.1', port }), '127.255.255.255');

        expect(await during(fleet.drain(from), forge)).toEqual(
            exit(0, /skipping .*no reply.*skipping .*NOREPLICAS/s),
        );
        expect(await ids(to)).toEqual(numbers(10_000));
    });

    testFleet('waits for a target to appear with --stopping', async fleet => {
        const from = await fleet.broker();
        await fill(from, 1);
        expect(await fleet.drain(from)).toEqual(exit(1, 'no other broker'));

        const drain = fleet.drain(from, '--stopping');
        await drain.process.logged('waiting: no other broker');
        const to = await fleet.broker();
        expect([await drain, await ids(to)]).toEqual([exit(0), [0]]);
    });

    testFleet(
        'leaves all messages on one broker if the whole fleet is drained concurrently',
        async fleet => {
            const brokers = await fleet.brokers(3);
            await Promise.all(
                brokers.map((broker, id) => broker.call('LPUSH', 'imq:A', message(id))),
            );
            const codes = await Promise.all(
                brokers.map(async broker => (await fleet.drain(broker)).code),
            );

            expect(codes.toSorted()).toEqual([0, 0, 1]);
            expect(await allIds([brokers[codes.indexOf(1)]])).toEqual([0, 1, 2]);
        },
    );

    testFleet('keeps one broker even if its drain starts just before the others', async fleet => {
        const brokers = await fleet.brokers(3, { announcer: null });
        for (const [id, broker] of brokers.entries()) {
            await broker.call('LPUSH', 'imq:A', message(id));
            [, broker.runId] = /run_id:(\w+)/.exec(await broker.call('INFO'));
        }
        // The broker with the highest run ID is the one that stays.
        brokers.sort((a, b) => (a.runId < b.runId ? 1 : -1));
        const [highest, ...others] = brokers;
        // A target that hangs delays each drain's decision, so the others can start in between.
        const hung = fleet.keep(await startFakeTcpServer());
        const to = [...brokers, hung].map(({ address }) => address).join();
        const drain = async broker => (await fleet.drain(broker, '--to', to)).code;

        const first = drain(highest);
        // A drain sends WATCH when it checks a target.
        await Promise.all(others.map(broker => waitFor(() => countCommand(broker, 'watch'))));
        const codes = await Promise.all([first, ...others.map(drain)]);

        expect(codes.toSorted()).toEqual([0, 0, 1]);
        expect(await allIds([brokers[codes.indexOf(1)]])).toEqual([0, 1, 2]);
    });
});

describe('finishing a drain', () => {
    testFleet(
        'succeeds on a broker that evicts keys, lacks replicas and is out of connections',
        async fleet => {
            const config = ['--maxmemory-policy', 'allkeys-lru'];
            const [from, to] = await fleet.brokers(2, { config });
            await fill(from, 20, { size: 500_000 });
            const maxmemory = (await readInfo(from, 'used_memory')) + 300_000;
            await from.call(
                'CONFIG',
                'SET',
                'maxmemory',
                maxmemory,
                'min-replicas-to-write',
                1,
                'maxclients',
                1,
            );
            const drain = fleet.drain(from, '--stopping');
            await drain.process.logged('waiting');
            await from.call('CONFIG', 'SET', 'maxclients', 100);
            await to.call('CONFIG', 'SET', 'timeout', 4);
            await during(drain, () => to.call('PING'));

            expect([await drain, await ids(to)]).toEqual([
                exit(0, /noeviction.*INFO 20 messages were moved to/s),
                numbers(20),
            ]);
            expect(await from.call('CONFIG', 'GET', 'maxmemory-policy')).toContain('allkeys-lru');

            // A failed second drain must not return the broker to the fleet.
            expect(await fleet.drain(from, '--timeout', '2')).toEqual(exit(1));
            expect(await from.call('EXISTS', 'imqueue-broker:leaving')).toBe(1);
        },
    );

    for (const command of ['DEL', 'LTRIM', 'RENAMENX', 'SMEMBERS']) {
        testFleet(`reports that ${command} is disabled`, async fleet => {
            const from = await fleet.broker({ config: ['--rename-command', command, ''] });
            await Promise.all([fleet.broker(), fill(from, 1)]);

            expect((await fleet.drain(from, '--timeout', '4')).log).toMatch(`${command} fails`);
        });
    }

    testFleet('fails if Redis restarts', async fleet => {
        const [from] = await fleet.brokers(2);
        const drain = fleet.drain(from);
        await isLeaving(from);
        await from.close();
        fleet.keep(await RedisProcess.start({ module: null, port: from.port }));

        expect(await drain).toEqual(exit(1, 'it restarted'));
    });

    testFleet('moves the other queues when the target rejects one of them', async fleet => {
        const [from, to] = await fleet.brokers(2);
        await to.call('SET', 'imq:0', 'text');
        await Promise.all([fill(from, 1, { key: 'imq:0' }), fill(from, 10_000)]);

        expect([await fleet.drain(from), await ids(to)]).toEqual([
            exit(1, /WRONGTYPE.*left in imq:0: 1/s),
            numbers(10_000),
        ]);
    });

    testFleet("succeeds on the last broker if it's empty", async fleet => {
        expect(await fleet.drain(await fleet.broker())).toEqual(exit(0, 'is empty: 0 messages'));
    });

    testFleet('fails while messages keep arriving', async fleet => {
        const acl = ['--user', 'blind', 'on', '>secret', '+ping', '+info'];
        const from = await fleet.broker({
            config: acl,
            env: { IMQ_ANNOUNCER_PASSWORD: 'secret', IMQ_ANNOUNCER_USER: 'blind' },
        });
        await fleet.broker();
        const sendAndTake = () =>
            from.call(
                'EVAL',
                'redis.call("LPUSH", KEYS[1], 1) redis.call("RPOP", KEYS[1])',
                1,
                'imq:A',
            );

        expect(await during(fleet.drain(from, '--timeout', '9'), sendAndTake)).toEqual(
            exit(1, /still announced.*may still arrive/s),
        );
        expect(from.sidecar.log).toMatch(
            /cannot requeue its messages.*a drain cannot take this Redis out/s,
        );
    });

    testFleet('requeues all messages and announces the broker again on SIGTERM', async fleet => {
        const recorder = await fleet.record();
        const from = await fleet.broker();
        await fleet.broker({ config: ['--min-replicas-to-write', '1'] });
        await fill(from, 10);
        const drain = fleet.drain(from);
        const { at } = await recorder.down({ address: from.address });
        drain.process.signal('SIGTERM');

        expect([await drain, await ids(from)]).toEqual([
            exit(1, /left in imq:A: 10.*a signal/s),
            numbers(10),
        ]);
        await recorder.up({ address: from.address }, at);
    });

    testFleet("doesn't duplicate messages when two drains run on one broker", async fleet => {
        const [from, to] = await fleet.brokers(2);
        await fill(from, 20_000);

        expect(await Promise.all([fleet.drain(from), fleet.drain(from)])).toEqual([
            exit(0),
            exit(0),
        ]);
        expect(await ids(to)).toEqual(numbers(20_000));
    });

    testFleet('warns when a target dies after receiving messages', async fleet => {
        const [from, to] = await fleet.brokers(2);
        await fill(from, 10);
        const drain = fleet.drain(from);
        await waitFor(
            async () =>
                (await to.call('DBSIZE')) && !(await from.call('EXISTS', 'imqueue-broker:staged')),
        );
        await to.kill();

        expect((await drain).log).toMatch(
            `WARN 10 messages were moved to ${to.address}, which has since failed`,
        );
    });

    for (const [index, name] of ['source', 'target'].entries()) {
        testFleet(`fails without losing messages if the ${name} hangs`, async fleet => {
            const brokers = await fleet.brokers(2);
            const [from, to] = brokers;
            const drain = fleet.drain(from, '--to', to.address, '--timeout', '5');
            await isLeaving(from);
            brokers[index].signal('SIGSTOP');
            const sent = fill(from, 1);

            expect(await drain).toEqual(exit(1, 'no reply'));
            brokers[index].signal('SIGCONT');
            await sent;
            expect(await ids(from)).toEqual([0]);
        });
    }

    testFleet('reports an unreachable broker as JSON with --log-format json', async fleet => {
        const { code, log } = await fleet.drain({ address: '127.0.0.1:1' }, '--log-format', 'json');

        expect({ code, ...JSON.parse(log) }).toEqual({
            code: 1,
            level: 'ERROR',
            message: expect.stringMatching(/127.0.0.1:1 .*refused/),
            timestamp: expect.any(String),
        });
    });
});
