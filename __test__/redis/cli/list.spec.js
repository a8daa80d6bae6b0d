'use strict';

const { freePort } = require('../../support/ports.js');
const { RunningCli, runCli, withFleet } = require('../../support/cli.js');
const { TcpProxy } = require('../../support/tcp-proxy.js');

const FLEET = { brokers: 2 };

const scenario = (title, test) => it.concurrent(`${title}`, () => withFleet(FLEET, test), 60_000);
const exit = (code, pattern) => ({ code, stdout: expect.stringMatching(pattern), stderr: '' });

scenario(
    'doctor accepts a list from any source, and counts each Redis once',
    async ({ brokers: [a, b], keep }) => {
        const proxyOfA = keep(await TcpProxy.start(a));
        const list = [a.address, `127.0.0.1:${proxyOfA.port}`, b.address];
        const results = await Promise.all([
            runCli(['doctor', '--brokers', list], { env: { REDIS_CLUSTER: 'other:1' } }),
            runCli(['doctor'], { env: { REDIS_CLUSTER: `${list}` } }),
            runCli(['doctor', ...list]),
        ]);

        expect(results).toEqual(
            ['--brokers', 'REDIS_CLUSTER', 'the arguments'].map(origin =>
                exit(0, new RegExp(`^Brokers from ${origin}: .*2 brokers found`, 's')),
            ),
        );
        expect(results.map(it => it.stdout).join()).not.toMatch(/announce|discovered/);
    },
);

scenario('shows partial results when a listed broker is down', async ({ brokers: [a, b] }) => {
    const run = (...args) => runCli([...args, '--brokers', [a.address, b.address]]);

    await a.call('LPUSH', 'imq:Orders', 1, 2);
    await a.call('LPUSH', 'imq:Orders:dead-letters', 3);
    await b.kill();
    expect(await Promise.all([run('doctor'), run('queues'), run('requeue', 'Mail')])).toEqual([
        exit(1, `first: ${b.address} is refusing connections`),
        exit(1, /Orders +at least 0 +at least 2 /),
        exit(1, `on 1 broker[^]*${b.address} is refusing`),
    ]);
});

scenario('reports no totals while a DNS entry is unresolved', async ({ brokers: [a], keep }) => {
    // A label this long fails without querying a DNS server.
    const entry = `dns+${'x'.repeat(64)}:1`;
    const http = `127.0.0.1:${await freePort()}`;
    const list = ['--brokers', [a.address, entry]];

    await keep(new RunningCli(['serve', '--http', http, ...list])).logged('The dashboard is at');
    const [doctor, keda] = await Promise.all([
        runCli(['doctor', ...list]),
        fetch(`http://${http}/queues.json?queue=Orders`),
    ]);

    expect(doctor).toEqual(exit(1, /first: dns\+x+:1 could not be resolved/));
    expect(await keda.json()).toEqual({ error: `${entry} could not be resolved` });
});

scenario(
    'ignores heartbeats when given a list, unless --port is set',
    async ({ brokers: [a], run }) => {
        const states = async result =>
            JSON.parse((await result).stdout)
                .brokers.map(it => it.state)
                .sort();
        const env = { REDIS_CLUSTER: a.address };

        expect(
            await Promise.all(
                [
                    runCli(['brokers', '--json'], { env }),
                    run(['brokers', '--json'], { env }),
                    run(['brokers', '--json'], { env: { ...env, DISABLE_CLUSTER_MANAGER: 'off' } }),
                ].map(states),
            ),
        ).toEqual([['listed'], ['listed', 'up'], ['up', 'up']]);
    },
);
