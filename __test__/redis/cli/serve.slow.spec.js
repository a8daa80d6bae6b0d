'use strict';

const { gzipSync } = require('node:zlib');

const { BacklogProcess } = require('../../../harness/backlog.js');
const { sum } = require('../../../harness/helpers.js');
const { countCommand } = require('../../../harness/info.js');
const { waitFor } = require('../../../harness/wait.js');
const { foreignElements, keys, packets } = require('../../support/fixtures/keys.json');
const { scenarios } = require('../../support/cli.js');

const id = '0b9e7c52-3f41-4d6a-9c1e-5a7d2e8f4b60';
const MESSAGE = JSON.stringify({ id, message: 1, from: 'b' });
const REPLY = JSON.stringify({ id, message: { to: id, request: {} }, from: 'b' });
const WRITES = { hash: 'HSET a', list: 'LPUSH', set: 'SADD', string: 'SET', zset: 'ZADD 1' };

const scenario = scenarios();
const repeat = (broker, count, command) =>
    broker.call('EVAL', `for i = 1, ${count} do redis.call(${command}) end`, 0);

scenario(
    'attributes every kind of key to its queue, and never reports unknown as 0',
    async ({ brokers: [a, b], serve }) => {
        for (const { key, type } of keys) {
            const [command, ...args] = WRITES[type].split(' ');
            await a.call(command, key, ...args, MESSAGE);
        }
        await b.call('LPUSH', 'imqueue-broker:drain:1:imq:Orders:dead-letters', MESSAGE);
        await b.call('LPUSH', 'zipped:Orders', `${gzipSync(MESSAGE).toString('binary')}\0 `);
        await Promise.all(foreignElements.map((it, index) => b.call('LPUSH', `chat:${index}`, it)));
        await b.call('LPUSH', 'dated:Orders', packets[1]);
        await b.call('LPUSH', 'imq:OrdersClient-api-0', REPLY);
        await b.call('LPUSH', 'bull:mail:wait', '{"id":"1"}');
        await b.call('ZADD', 'imq:Orders:delayed', Date.now() + 3_600_000, MESSAGE);
        const { get, url } = await serve();
        const metrics = async () => (await fetch(`${url}/metrics`)).text();

        expect(await get('/queues.json?queue=Mail')).toEqual({ Mail: 1 });
        expect(await get('/queues.json?queue=None')).toEqual({ None: 0 });
        await waitFor(async () => !(await get('/queues.json')).error);
        expect(await get('/queues.json')).toEqual({
            'dated:Orders': 1,
            'imq-job:Mail': 1,
            'imq:files:batch-copy': 1,
            'imq:mail:client': 1,
            'imq:mail:worker:eu:2': 1,
            'imq:mail:worker:high': 1,
            Orders: 4,
            'shop:eu:Orders': 1,
            'SmsClient-eu-1': 1,
            'zipped:Orders': 1,
        });
        expect(await metrics()).toContain('fleet_leased_messages{queue="Orders"} 5\n');
        expect(await metrics()).toContain('fleet_dead_letters{queue="Orders"} 2\n');

        await b.call('ACL', 'SETUSER', 'default', 'resetkeys', '~imq-job:*');
        expect((await get('/queues.json?queue=New')).error).toMatch(/forbids access to/);
        await b.call('ACL', 'SETUSER', 'default', '-llen');
        expect(await get('/queues.json?queue=Orders')).toEqual({
            error: `${b.address} forbids LLEN`,
        });
        await waitFor(async () => !(await metrics()).includes('fleet_waiting_messages{'));
    },
);

scenario(
    'counts a named queue however large the broker is, and recovers from the limits',
    async ({ brokers: [a, b], serve }) => {
        await repeat(a, 200_000, '"set", i, ""');
        await repeat(b, 5001, '"lpush", "imq:Q" .. i, ""');
        await a.call('LPUSH', 'imq:Q7', 1, 2);
        const { get } = await serve();

        expect(await get('/queues.json?queue=Q7')).toEqual({ Q7: 3 });
        await waitFor(async () =>
            (await get('/fleet.json')).unknown.join().includes('more than 1000'),
        );
        await a.call('RENAME', 'imq:Q7', 'imqueue-broker:drain:1:imq:Q7');
        await a.call('SADD', 'imqueue-broker:staged', 'imqueue-broker:drain:1:imq:Q7');
        expect(await get('/queues.json?queue=Q7')).toEqual({ Q7: 3 });
        await Promise.all([a.call('FLUSHALL'), b.call('FLUSHALL')]);
        await waitFor(async () => Object.keys(await get('/queues.json')).length === 0);
    },
);

scenario(
    'only reports 0 to an autoscaler when nothing is waiting, running or orphaned',
    async ({ brokers, keep, serve }) => {
        const [manager, count] = [{ atLeastOnce: true }, 2500];
        const start = () => {
            const child = new BacklogProcess({ brokers, manager });

            keep({ close: () => child.kill() });
            return child;
        };

        // This is too many keys for a scan to finish in time. Writing them blocks Redis, so do it
        // first.
        await repeat(brokers[0], 200_000, '"set", i, ""');
        const [{ get }, pod, successor, sender] = [await serve(), start(), start(), start()];
        const work = async () => (await get('/queues.json?queue=Backlog')).Backlog;
        const hasIndex = async () => (await brokers[0].call('KEYS', '*:lease-index:*')).length;

        await pod.call('work', { count, handler: 'hanging' });
        await waitFor(hasIndex);
        expect(await work()).toBe(0);

        await sender.call('send', count);
        await waitFor(async () => (await pod.call('stats')).started === count, 30_000);
        await waitFor(async () => (await work()) === count);
        await pod.kill();
        expect(await work()).toBe(count);

        await successor.call('work', { count, handler: 'quick' });
        await waitFor(async () => (await work()) === 0, 30_000);
        await waitFor(async () => (await successor.call('stats')).started === count);
        await successor.kill();

        await brokers[1].call('ZADD', 'imq:Backlog:delayed', Date.now() + 3_600_000, MESSAGE);
        expect(await work()).toBe(0);
        await brokers[1].call('ZADD', 'imq:Backlog:delayed', Date.now() - 1, MESSAGE);
        expect(await work()).toBe(1);
    },
);

scenario(
    'counts the leases of 1,000 pods with one command per pod',
    async ({ brokers: [a], serve }) => {
        await repeat(a, 1000, '"zadd", "imq:Orders:lease-heartbeats", 1, i');
        await repeat(a, 1000, '"zadd", "imq:Orders:lease-index:" .. i, 1, "lease:" .. i');
        await repeat(a, 700, '"set", "lease:" .. i, ""');
        const { get } = await serve();

        expect(await get('/queues.json?queue=Orders')).toEqual({ Orders: 700 });
        const calls = await Promise.all(
            ['zrange', 'zcard', 'exists'].map(name => countCommand(a, name)),
        );

        expect(sum(calls)).toBeLessThan(1200);
    },
);
