'use strict';

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { RedisQueue } = require('@imqueue/core');
const { Redis } = require('ioredis');

const { monotonicNow, waitFor } = require('../../../testing/workload/wait.js');
const { modulePath } = require('../../helpers/broker.js');
const { startFakeTcpServer } = require('../../helpers/fake-tcp-server.js');
const { Sender, datagram } = require('../../helpers/udp.js');
const { HERE, createFixture } = require('./fixture.js');

const silent = { log() {}, info() {}, warn() {}, error() {} };

/** How long a test may take. A drain takes at least six seconds. */
const DRAIN_MS = 30_000;

describe('imq-announcer drain', () => {
    const fixture = createFixture();
    const clients = [];

    afterEach(() => clients.splice(0).forEach(client => client.disconnect()));

    const connect = ({ port }) => {
        const client = new Redis(port, '127.0.0.1', { lazyConnect: false });
        clients.push(client.on('error', () => {}));
        return client;
    };

    /** Starts a Redis with a sidecar, which announces it to services and to other drains. */
    async function broker() {
        const { redis } = await fixture.announced(['--interval', '0.2']);
        return { redis, client: connect(redis) };
    }

    function start(redis, ...args) {
        const all = ['drain', '--redis', redis.address, '--port', String(fixture.port), ...args];
        return spawn(modulePath('imq-announcer'), all, { stdio: ['ignore', 'ignore', 'pipe'] });
    }

    /** Waits for the end of a drain. Resolves with its exit code and its log. */
    async function end(child) {
        let said = '';
        child.stderr.on('data', chunk => (said += chunk));
        const [code] = await once(child, 'close');
        return { code, said };
    }

    const drain = (...args) => end(start(...args));

    const hangingServer = async () => fixture.keep(await startFakeTcpServer());

    /** The messages of a queue, the oldest first. */
    async function ids(client, queue = 'imq:A') {
        const messages = await client.lrange(queue, 0, -1);
        return messages.toReversed().map(text => JSON.parse(text).id);
    }

    const numbers = count => Array.from({ length: count }, (_, id) => id);

    const message = (id, size = 0) => JSON.stringify({ id, message: 'é'.repeat(size), from: 'x' });

    it(
        'should move all messages in their order, with delayed and leased ones',
        async () => {
            const [from, to] = [await broker(), await broker()];
            const count = 350;
            for (const queue of ['A', 'B', 'C']) {
                await to.client.lpush(`imq:${queue}`, message('old'));
                const messages = numbers(count).map(id => message(id, id % 50));
                await from.client.lpush(`imq:${queue}`, ...messages);
            }
            const due = Date.now() + 60_000;
            await from.client.zadd(
                'imq:A:delayed',
                due,
                message('later'),
                due + 1,
                message('last'),
                'inf',
                message('never'),
            );
            // Workers that have ended have left these.
            await from.client.lpush(`imq:A:worker:1:${Date.now() + 1000}`, message('leased'));
            await from.client.lpush(`imq:A:worker:0:${Date.now() + 2000}`, message('leased later'));

            const { code, said } = await drain(from.redis);
            expect(said).toMatch(/1055 messages were moved/);
            expect(code).toBe(0);
            expect(await from.client.keys('imq*:*')).toEqual(['imqueue-broker:leaving']);

            for (const queue of ['imq:B', 'imq:C']) {
                expect(await ids(to.client, queue)).toEqual(['old', ...numbers(count)]);
            }
            // Messages that a worker has taken are older than those in the queue.
            const leased = ['leased', 'leased later'];
            expect(await ids(to.client)).toEqual(['old', ...leased, ...numbers(count)]);
            expect(await to.client.zrange('imq:A:delayed', 0, -1, 'WITHSCORES')).toEqual([
                message('later'),
                String(due),
                message('last'),
                String(due + 1),
                message('never'),
                'inf',
            ]);
            // These keys expire when a message is due, which services notice.
            const keys = await to.client.keys('imq:A:*:ttl');
            const rests = await Promise.all(keys.map(key => to.client.pttl(key)));
            const [first, second, never] = rests.sort((one, other) => one - other);
            for (const rest of [first, second]) {
                expect(Math.abs(Date.now() + rest - due)).toBeLessThan(1000);
            }
            expect(never).toBeGreaterThan(1e12);
        },
        DRAIN_MS,
    );

    it(
        'should announce `down` until it ends, and also move messages that arrive meanwhile',
        async () => {
            const [from, to] = [await broker(), await broker()];
            const ended = drain(from.redis, '--to', to.redis.address, '--prefix', 'imq:');
            const down = await fixture.recorder.firstDown({ address: from.redis.address });
            await from.client.lpush('imq:A', message('late'));
            await waitFor(async () => (await to.client.llen('imq:A')) === 1);
            await fixture.recorder.firstDown({ address: from.redis.address }, down.at + 2000);

            expect(await ended).toMatchObject({ code: 0 });
            const later = fixture.recorder.heard.filter(({ at }) => at > down.at);
            const said = later.filter(({ address }) => address === from.redis.address);
            expect(said.every(({ type }) => type === 'down')).toBe(true);
        },
        DRAIN_MS,
    );

    it(
        'should move messages that a service of core 2.x does not read any more',
        async () => {
            const [from, to] = [await broker(), await broker()];
            const options = { host: '127.0.0.1', port: from.redis.port, logger: silent };
            const queue = await new RedisQueue('A', options).start();
            const ended = drain(from.redis);
            await fixture.recorder.firstDown({ address: from.redis.address });
            // As core's own manager does.
            await queue.destroy();
            await waitFor(async () => !/:reader:/.test(await from.client.client('LIST')));
            await from.client.lpush('imq:A', message('late'));

            expect(await ended).toMatchObject({ code: 0 });
            expect(await ids(to.client)).toEqual(['late']);
        },
        DRAIN_MS,
    );

    it('should succeed if there is no message and no other broker', async () => {
        const { redis } = await broker();
        const { code, said } = await drain(redis);
        expect(code).toBe(0);
        expect(said).toMatch(/has no messages, but there is no other broker/);
    });

    it(
        'should change nothing without another broker',
        async () => {
            const { redis, client } = await broker();
            await client.lpush('imq:A', message(1));
            const { code, said } = await drain(redis, '--timeout', '2');

            expect(code).toBe(1);
            expect(said).toMatch(/no other broker.*left: imq:A: 1/);
            expect(await client.keys('*')).toEqual(['imq:A']);
            expect(fixture.recorder.heard.every(({ type }) => type === 'up')).toBe(true);
        },
        DRAIN_MS,
    );

    it(
        'should log what is left when its time is up, and put it back',
        async () => {
            const [from, to] = [await broker(), await broker()];
            await to.client.config('SET', 'maxmemory', '1');
            await from.client.lpush('imq:A', message(1), message(2));
            await from.client.zadd('imq:A:delayed', Date.now() + 60_000, message(3));
            const args = ['--to', to.redis.address, '--timeout', '2'];
            const { code, said } = await drain(from.redis, ...args);

            expect(code).toBe(1);
            expect(said).toMatch(/refuses: .*OOM.*left: imq:A: 2, imq:A:delayed: 1/);
            expect(await from.client.lrange('imq:A', 0, -1)).toEqual([message(2), message(1)]);
            expect(await from.client.zcard('imq:A:delayed')).toBe(1);
            // This Redis is about to end, so nobody may announce it again before that.
            expect(await from.client.pttl('imqueue-broker:leaving')).toBeGreaterThan(50_000);
        },
        DRAIN_MS,
    );

    it(
        'should let two brokers leave at the same time, and keep one',
        async () => {
            const brokers = [await broker(), await broker(), await broker()];
            for (const [number, { client }] of brokers.entries()) {
                await client.lpush('imq:A', message(number));
            }
            const [first, second, third] = brokers;
            const results = await Promise.all([drain(first.redis), drain(second.redis)]);

            expect(results.map(({ code }) => code)).toEqual([0, 0]);
            expect((await ids(third.client)).sort()).toEqual([0, 1, 2]);
        },
        DRAIN_MS,
    );

    it('should lose no message when it is killed', async () => {
        const redis = await fixture.redis();
        const client = connect(redis);
        await client.lpush('imqueue-broker:drain:1:imq:A', message(0), message(1));
        await client.lpush('imqueue-broker:drain:2:imq:A', message(2));
        await client.lpush('imq:A', message(3), message(4));
        await fixture.sidecar(redis);

        await waitFor(async () => (await client.llen('imq:A')) === 5);
        await waitFor(async () => (await client.keys('*')).join() === 'imq:A');
        expect(await ids(client)).toEqual(numbers(5));
    });

    it(
        'should put all messages back when it is interrupted',
        async () => {
            const [from, to] = [await broker(), await broker()];
            await from.client.lpush('imq:A', ...numbers(10).map(id => message(id)));
            await to.client.config('SET', 'maxmemory', '1');
            const child = start(from.redis);
            const ended = end(child);
            await fixture.recorder.firstDown({ address: from.redis.address });
            child.kill('SIGTERM');

            expect(await ended).toMatchObject({
                code: 1,
                said: expect.stringMatching(/imq:A: 10/),
            });
            expect(await ids(from.client)).toEqual(numbers(10));
        },
        DRAIN_MS,
    );

    it(
        'should move each message once if it is started twice',
        async () => {
            const [from, to] = [await broker(), await broker()];
            for (let count = 0; count < 100; count += 1) {
                const some = numbers(1000).map(id => message(count * 1000 + id));
                await from.client.lpush('imq:A', ...some);
            }
            const results = await Promise.all([drain(from.redis), drain(from.redis)]);

            expect(results.map(({ code }) => code)).toEqual([0, 0]);
            expect(await ids(to.client)).toEqual(numbers(100_000));
        },
        DRAIN_MS,
    );

    it(
        'should move large messages, also from a Redis that is full',
        async () => {
            const [from, to] = [await broker(), await broker()];
            for (const id of numbers(50)) {
                await from.client.lpush('imq:A', message(id, 1_000_000));
            }
            await from.client.config('SET', 'maxmemory', '50mb');
            const { code, said } = await drain(from.redis);

            expect(said).toMatch(/50 messages were moved/);
            expect(code).toBe(0);
            expect(await ids(to.client)).toEqual(numbers(50));
        },
        DRAIN_MS,
    );

    it(
        'should fail if services may still send messages',
        async () => {
            const [from] = [await broker(), await broker()];
            await from.client.lpush('imq:A', message(1));
            const { code, said } = await drain(from.redis, '--timeout', '3');

            expect(said).toMatch(/longer than --timeout; 1 messages were.*services may send more/);
            expect(code).toBe(1);
        },
        DRAIN_MS,
    );

    it(
        'should find a broker while others hang',
        async () => {
            const from = await broker();
            await from.client.lpush('imq:A', message(1));
            const hanging = await Promise.all(numbers(5).map(() => hangingServer()));
            const sender = fixture.keep(new Sender(fixture.port));
            const ended = drain(from.redis, '--timeout', '5');
            await waitFor(async () => {
                for (const { port } of hanging) {
                    const up = { id: `id-${port}`, host: '127.0.0.1', port, interval: 60 };
                    await sender.send(datagram(up), HERE);
                }
                return hanging.some(({ sockets }) => sockets.length > 0);
            });
            const to = await broker();
            await ended;

            expect(await ids(to.client)).toEqual([1]);
        },
        DRAIN_MS,
    );

    it(
        'should end in time if the other broker never answers',
        async () => {
            const { redis } = await broker();
            const { port } = await hangingServer();
            const began = monotonicNow();
            const { said } = await drain(redis, '--to', `127.0.0.1:${port}`, '--timeout', '1');

            expect(said).toMatch(`127.0.0.1:${port} cannot be reached: no answer`);
            expect(monotonicNow() - began).toBeLessThan(3000);
        },
        DRAIN_MS,
    );

    it.each(['from', 'to'])(
        'should end in time if the Redis hangs that it moves messages %s',
        async which => {
            const brokers = { from: await broker(), to: await broker() };
            const { from, to } = brokers;
            const began = monotonicNow();
            const ended = drain(from.redis, '--to', to.redis.address, '--timeout', '2');
            await fixture.recorder.firstDown({ address: from.redis.address });
            brokers[which].redis.signal('SIGSTOP');
            const sent = from.client.lpush('imq:A', message(1));
            const { code, said } = await ended;

            expect(monotonicNow() - began).toBeLessThan(6000);
            expect(said).toMatch(`${brokers[which].redis.address} cannot be reached: no answer`);
            expect(code).toBe(1);
            brokers[which].redis.signal('SIGCONT');
            await sent;
            expect(await ids(from.client)).toEqual([1]);
        },
        DRAIN_MS,
    );

    it.each([
        ['allkeys-lru', '100mb', true],
        ['allkeys-lru', '0', false],
        ['noeviction', '100mb', false],
    ])(
        'should warn if the other broker deletes messages: %s, maxmemory %s',
        async (policy, limit, warns) => {
            const [from, to] = [await broker(), await broker()];
            await to.client.config('SET', 'maxmemory-policy', policy, 'maxmemory', limit);
            await from.client.lpush('imq:A', message(1));
            const { said } = await drain(from.redis, '--timeout', '2');

            const warning = `warn: ${to.redis.address} deletes messages when it is full: set its`;
            expect(said.split(warning)).toHaveLength(warns ? 2 : 1);
            expect(await ids(to.client)).toEqual([1]);
        },
        DRAIN_MS,
    );

    it('should log which Redis it cannot reach', async () => {
        const { code, said } = await drain({ address: '127.0.0.1:1' });
        expect(code).toBe(1);
        expect(said).toMatch(/nothing was moved: 127\.0\.0\.1:1 cannot be reached: .*refused/);
    });
});
