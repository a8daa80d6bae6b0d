'use strict';

// A quick pass with nothing simulated: real processes, sockets and Redis servers.

const { spawn } = require('node:child_process');
const { once } = require('node:events');

const { sleep, waitFor } = require('../../../harness/wait.js');
const { callAs } = require('../../support/access.js');
const { COMMAND, exit, runCli, scenarios } = require('../../support/cli.js');
const { freePort } = require('../../support/ports.js');
const { TcpProxy } = require('../../support/tcp-proxy.js');

const scenario = scenarios({ brokers: 1, isListed: true });

scenario('requeue works when Redis is full', async ({ brokers: [a], run }) => {
    await a.call('LPUSH', 'imq:Q:dead-letters', '{"id":"x"}', '{"id":"y"}');
    await a.call('CONFIG', 'SET', 'maxmemory', 1);

    expect(await run(['requeue', 'Q', '--id', 'y'])).toEqual(exit(0, 'Requeued 1 message'));
    expect(await a.call('LRANGE', 'imq:Q', 0, -1)).toEqual(['{"id":"y"}']);
});

scenario(
    'doctor counts each Redis once, reports ACL errors and cleans up',
    async ({ brokers: [a], keep }) => {
        const alias = keep(await TcpProxy.start(a));

        await a.call('ACL', 'SETUSER', 'default', '-publish', '-lmove');
        expect(await runCli(['doctor', a.address, `127.0.0.1:${alias.port}`])).toEqual(
            exit(
                1,
                /1 broker found\n✓ messages.*\n✓ delayed.*\n✗ events.*PUBLISH.*\n.*\n! leases.*LMOVE/,
            ),
        );
        expect(await a.call('KEYS', '*')).toEqual([]);
    },
);

scenario('serve reports a busy port as a usage error', async ({ brokers: [a], run }) => {
    expect(await run(['serve', '--http', a.address])).toMatchObject({
        code: 2,
        stderr: expect.stringMatching(`Cannot serve on port ${a.port} .*--http`),
    });
});

/** Starts `dev` with two brokers, and with credentials that it must ignore. */
async function startDev({ fleet, keep }) {
    const http = `127.0.0.1:${await freePort()}`;
    const args = [COMMAND[1], 'dev', '--brokers', 2, '--port', fleet.port, '--http', http];
    const child = spawn(COMMAND[0], args, { env: { ...process.env, REDIS_USERNAME: 'other' } });
    const dev = { child, http, output: '' };

    keep({ close: () => child.kill() });
    [child.stdout, child.stderr].forEach(stream => stream.on('data', text => (dev.output += text)));
    await waitFor(() => dev.output.includes('q quits'), 60_000);
    return dev;
}

scenario(
    'dev breaks and repairs brokers with keyboard shortcuts',
    async world => {
        const dev = await startDev(world);
        const addresses = dev.output.match(/(?<=Broker [12] is )\S+/g);
        const ports = addresses.map(address => Number(address.split(':')[1]));

        expect(dev.output).toContain(`DISABLE_CLUSTER_MANAGER=1 REDIS_CLUSTER=${addresses}`);
        const [manager] = world.fleet.options.clusterManagers;
        const announced = count => waitFor(() => manager.servers.length === count, 30_000);
        const call = (...command) => callAs({ port: ports[1] }, {}, ...command);
        const press = (keys, result, id = 2) => {
            dev.output = '';
            dev.child.stdin.write(keys);
            return waitFor(
                () => dev.output.includes(`Broker ${id} (${addresses[id - 1]})${result}`),
                30_000,
            );
        };

        expect(dev.output).toContain(`--brokers: ${addresses}\n`);
        expect(ports[0]).toBeLessThan(ports[1]);
        await waitFor(
            async () =>
                /usable_brokers 2/.test(await (await fetch(`http://${dev.http}/metrics`)).text()),
            30_000,
            100,
        );

        await press('k', ' was killed', 1);
        await announced(1);
        await press('f', ' is frozen', 1);
        await announced(2);

        await press('2\n', ' is selected');
        expect(dev.output).not.toContain('Keys:');

        await press('3f', ' is frozen');
        expect(await Promise.race([call('PING'), sleep(100, 'no reply')])).toBe('no reply');
        await press('m', ' is out of memory');
        await expect(call('SET', 'key', 1)).rejects.toThrow('OOM');
        await press('h', ' is healthy');
        await call('SET', 'key', 1);
        expect(await call('KEYS', '*')).toEqual(['key']);
        expect(await call('CONFIG', 'GET', 'maxmemory')).toContain(String(2 ** 28));

        await call('ACL', 'SETUSER', 'default', '-config');
        await press('h', ': heal failed: NOPERM');
        await press('r', ' was restarted and is empty');
        expect(await call('KEYS', '*')).toEqual([]);

        await announced(2);
        await expect(call('SHUTDOWN')).rejects.toThrow('closed');
        await announced(1);
        dev.child.stdin.write('q');
        expect(await once(dev.child, 'exit')).toEqual([0, null]);
    },
    { brokers: 0 },
);

scenario(
    'dev withdraws and stops its brokers on Ctrl+C',
    async world => {
        const { child } = await startDev(world);
        const [manager] = world.fleet.options.clusterManagers;

        await waitFor(() => manager.servers.length === 2);
        child.stdin.write('\x03');
        const [[server, reason], [code]] = await Promise.all([
            once(manager, 'remove'),
            once(child, 'exit'),
        ]);

        expect([reason, code]).toEqual(['leaving', 0]);
        await expect(callAs(server, {}, 'PING')).rejects.toThrow('closed');
    },
    { brokers: 0 },
);
