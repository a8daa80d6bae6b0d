'use strict';

// A fast pass over the commands for `npm test`. The other specs here cover edge cases and scale.

const { once } = require('node:events');
const { request } = require('node:http');

const { encode } = require('../../../lib/queue/packet.js');
const { RunningCli, runCli, withFleet } = require('../../support/cli.js');
const { freePort } = require('../../support/ports.js');

const [QUEUE, DEAD] = ['imq:Orders', 'imq:Orders:dead-letters'];
const IDS = Array.from({ length: 45 }, (_, index) => `id-${index}`);

const packet = id => encode({ id, message: { method: 'pay' }, from: 'Shop' }, {});

/** Passes the brokers as a list, since waiting for heartbeats would add seconds to each command. */
function scenario(title, test) {
    const withList = async ({ fleet, keep }) => {
        const brokers = await Promise.all([1, 2].map(() => fleet.add({ announce: false })));
        const list = ['--brokers', brokers.map(({ address }) => address)];
        const json = async (...args) => {
            const { code, stdout } = await runCli([...args, '--json', ...list]);
            return { exit: code, ...JSON.parse(stdout) };
        };

        return test({ brokers, json, start: args => keep(new RunningCli([...args, ...list])) });
    };

    it.concurrent(`${title}`, () => withFleet({ brokers: 0 }, withList), 60_000);
}

scenario('dead-letters lists each message once, newest first', async ({ brokers: [a], json }) => {
    await a.call('LPUSH', DEAD, ...IDS.map(packet));
    const [all, limited] = await Promise.all([
        json('dead-letters'),
        json('dead-letters', 'Orders', '--limit', 2),
    ]);

    expect(all.deadLetters.map(({ id }) => id)).toEqual(IDS.toReversed());
    expect(limited).toMatchObject({
        deadLetters: [{ id: 'id-44' }, { id: 'id-43' }],
        exit: 0,
        total: 45,
    });
});

scenario(
    'requeue moves one dead letter by ID, or all of them in order',
    async ({ brokers: [a, b], json }) => {
        await a.call('LPUSH', QUEUE, packet('waiting'));
        await a.call('LPUSH', DEAD, ...['x', 'y', 'z'].map(packet));
        await b.call('LPUSH', DEAD, packet('other'));
        await b.call('LPUSH', 'imq:Mail:dead-letters', packet('y'));
        await a.call('CONFIG', 'SET', 'maxmemory', 1);

        expect(await json('requeue', 'Orders', '--id', 'y')).toMatchObject({
            exit: 0,
            requeued: 1,
        });
        expect(await json('requeue', 'Orders')).toMatchObject({ asked: 2, exit: 0, requeued: 3 });
        expect(await a.call('LRANGE', QUEUE, 0, -1)).toEqual(
            ['z', 'x', 'y', 'waiting'].map(packet),
        );
        expect([await a.call('EXISTS', DEAD), await b.call('LLEN', QUEUE)]).toEqual([0, 1]);
    },
);

scenario(
    'doctor fails only for required commands, and cleans up',
    async ({ brokers: [a, b], json }) => {
        await a.call('ACL', 'SETUSER', 'default', '-publish');
        await b.call('ACL', 'SETUSER', 'default', '-blmove');
        const { exit, findings, passed } = await json('doctor');

        expect(exit).toBe(1);
        expect(findings.filter(({ code }) => code === 'forbidden')).toMatchObject([
            { level: 'error', message: 'forbids PUBLISH', subject: a.address },
            { level: 'warning', message: 'forbids BLMOVE, which leases need', subject: b.address },
        ]);
        expect(passed).toEqual(expect.arrayContaining(['messages', 'delayed messages']));
        expect([await a.call('KEYS', '*'), await b.call('KEYS', '*')]).toEqual([[], []]);
    },
);

scenario(
    'serve counts work for autoscalers, and rejects unsafe requests',
    async ({ brokers: [a, b], start }) => {
        const http = `127.0.0.1:${await freePort()}`;
        const status = async options => {
            const [response] = await once(request(`http://${http}`, options).end(), 'response');
            return response.resume().statusCode;
        };

        await a.call('LPUSH', QUEUE, 1, 2);
        await b.call('ZADD', `${QUEUE}:delayed`, 1, 'due', Date.now() + 3_600_000, 'later');
        await start(['serve', '--http', http]).logged('The dashboard is at');

        expect(await (await fetch(`http://${http}/queues.json?queue=Orders`)).json()).toEqual({
            Orders: 3,
        });
        expect(
            await Promise.all([
                status({ path: '/metrics' }),
                status({ path: '/queues.json?name=Orders' }),
                status({ headers: { host: '127.0.0.1.example.com' } }),
                status({ method: 'POST' }),
            ]),
        ).toEqual([200, 400, 403, 405]);
    },
);
