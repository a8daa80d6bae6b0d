'use strict';

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { existsSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { resolve } = require('node:path');
const { Redis } = require('ioredis');

const { waitFor } = require('../../../harness/wait.js');
const { COMMAND, RunningCli, runCli, scenarios, withFleet } = require('../../support/cli.js');
const { counterReaches } = require('../../support/events.js');
const { startFakeTcpServer } = require('../../support/fake-tcp-server.js');
const { startFixture } = require('../../support/start-fixture.js');
const { onLinux } = require('../../support/skip-if.js');
const { Sender, freePort } = require('../../support/udp.js');

const SHELL_COMMAND = `"${COMMAND.join('" "')}"`;

const inTerminal = line => spawn('script', ['--quiet', '--return', '--command', line, '/dev/null']);
const scenario = scenarios({ brokers: 1 });

it.concurrent.each([
    ['queues --key-file /no/file', /key file: No such file/],
    ['announce 0.0.0.0:6379', /the host is not/],
])('exits with a usage error for `%s`', async (line, message) => {
    expect(await runCli(line.split(' '))).toMatchObject({
        code: 2,
        stderr: expect.stringMatching(message),
    });
});

scenario(
    'watch reports a broker going silent, being lost and coming back',
    async ({ brokers: [broker], start }) => {
        const watch = start(['watch']);
        const next = pattern =>
            waitFor(() => pattern.test(watch.lines.findLast(line => /^\d{4}-/.test(line))), 20_000);

        await waitFor(async () => (await broker.call('INFO', 'commandstats')).includes('lpushx'));
        await broker.silence();
        await next(/ silent$/);
        broker.freeze();
        await next(/ lost: not responding$/);
        broker.resume();
        await next(/ silent$/);
        await broker.kill();
        await next(/ lost: connection refused$/);
        expect(await watch.close()).toBe(0);
    },
);

it.concurrent(
    'doctor distinguishes a worker at its concurrency limit from a frozen one',
    () =>
        withFleet({ brokers: 1 }, async ({ brokers: [broker], keep, run }) => {
            const source = `const { core } = require(${JSON.stringify(require.resolve('../../../harness/imqueue.js'))});
            const { RustUDPClusterManager } = require(${JSON.stringify(require.resolve('../../../index.js'))});
            const clusterManagers = [new RustUDPClusterManager({ brokers: ['${broker.address}'], concurrency: 2 })];
            new core.ClusteredRedisQueue('Work', { clusterManagers }).on('message', () => new Promise(() => {})).start();`;
            const worker = spawn(process.execPath, ['--eval', source]);
            const reader = pattern =>
                waitFor(async () => pattern.test(await broker.call('CLIENT', 'LIST')), 20_000);

            keep({ close: () => worker.kill('SIGKILL') });
            await broker.call('LPUSH', 'imq:Work', ...Array(10).fill('{}'));
            await reader(/:reader:.* age=([6-9]|\d\d) /);
            const busy = await run(['doctor']);

            expect(busy.stdout).toContain('[concurrencyLimit]');
            expect(busy.stdout).not.toContain('[stalledConsumer]');

            worker.kill('SIGSTOP');
            await reader(/:reader:.* idle=5 /);
            const frozen = await run(['doctor']);

            expect(frozen.stdout).toContain('[stalledConsumer]');
            expect(frozen.stdout).not.toContain('[concurrencyLimit]');
        }),
    60_000,
);

scenario(
    'dev runs a local fleet that other commands find from any directory',
    async ({ run, serve }) => {
        const { command, get } = await serve(['dev', '--brokers', 2]);
        const { address } = await waitFor(async () => (await get('/fleet.json')).brokers[0]);
        const redis = new Redis(address, { retryStrategy: null });

        expect(await redis.config('GET', 'bind')).toEqual(['bind', '127.0.0.1']);
        await redis.lpush('imq:Orders\u2028\u202e\x1b[2J', 1, 2);
        const lines = [['brokers', '--json'], ['queues'], ['doctor']];
        const [brokers, queues, doctor] = await Promise.all(
            lines.map(it => run(it, { cwd: tmpdir() })),
        );

        expect(JSON.parse(brokers.stdout).brokers).toMatchObject([
            { isWritable: true, waiting: 2 },
            { waiting: 0 },
        ]);
        expect(queues.stdout).toMatch(/^Orders\uFFFD{3}\[2J +0 +2 /m);
        expect(doctor.stdout).toMatch(
            /✓ delayed messages.*core: skipped.*first: Orders.*no consumer/s,
        );
        expect([brokers.code, queues.code, doctor.code]).toEqual([0, 0, 1]);
        expect(await redis.keys('*')).toHaveLength(1);
        expect(await command.close()).toBe(0);
        await expect(redis.ping()).rejects.toThrow('closed');
    },
    { brokers: 0 },
);

scenario(
    'doctor prints a docs path that works from any directory',
    async ({ run }) => {
        const { stdout } = await run(['doctor'], { cwd: tmpdir() });
        const [page] = stdout.match(/(?<=: )[^:]*diagnosing\.md/);

        expect(existsSync(resolve(tmpdir(), page))).toBe(true);
    },
    { brokers: 0 },
);

scenario(
    'doctor still runs its checks in a directory that has been deleted',
    async ({ run }) => {
        const within = ['sh', '-c', 'cd "$(mktemp -d)" && rmdir "$PWD" && exec "$@"', 'sh'];
        const { stdout } = await run(['doctor'], { within });

        expect(stdout).toMatch(/core is not installed in this directory/);
    },
    { brokers: 1, isListed: true },
);

scenario(
    'the tables and metrics count batches and label them as such',
    async ({ brokers, run, serve }) => {
        await brokers[0].call('LPUSH', 'imq:Orders', 1, 2, 3);
        await brokers[0].call('LPUSH', 'imq:Orders:dead-letters', 4, 5);
        const { url } = await serve();
        const [brokerTable, queueTable] = await Promise.all([run(['brokers']), run(['queues'])]);
        const metrics = await waitFor(async () => {
            const text = await (await fetch(`${url}/metrics`)).text();
            return text.includes('writes_total{') && text;
        });

        expect(metrics).toMatch(/writes_total\{.*\} 2$/m);
        expect(metrics).toContain('writes_total Batches (LPUSH commands)');
        expect(brokerTable.stdout).toMatch(/ BATCHES\/S .*\nBATCHES\/S counts LPUSH commands/s);
        expect(queueTable.stdout).toMatch(/ DEAD .*\nOrders +0 +3 +0 +0 +0 +2 /);
        expect(queueTable.stdout).toContain('A busy queue shows 0 waiting messages');
    },
);

scenario(
    'watch survives malicious replies without revealing the password',
    async ({ keep, start }) => {
        const replies = ['*4294967296', ':1', "-ERR AUTH with 'secret'", '-NOPERM \x1b[2J\n'];
        const servers = await Promise.all(
            replies.map(it => startFakeTcpServer(`${it}\r\n`).then(keep)),
        );
        const watch = start(['watch'], { env: { REDIS_PASSWORD: 'secret' } });

        start(['announce', ...servers.map(({ address }) => address)]);
        await Promise.all(
            servers.map(({ address }) => watch.logged(`${address} (imq-broker) up, `)),
        );
        expect(watch.lines.join('')).not.toMatch(/secret|\p{Cc}/u);
        expect(await watch.close()).toBe(0);
    },
    { brokers: 0 },
);

onLinux('it needs script(1)', it)('watch draws a table until q is pressed', () =>
    withFleet({ brokers: 1 }, async ({ fleet, keep }) => {
        const terminal = inTerminal(`${SHELL_COMMAND} watch --port ${fleet.port}`);

        keep({ close: () => terminal.kill() });
        terminal.stdout.on('data', text => / up +\d+ MB/.test(text) && terminal.stdin.write('q'));
        expect(await once(terminal, 'exit')).toEqual([0, null]);
    }),
);

onLinux('passive listeners need Linux', it.concurrent)(
    "watch doesn't steal a service's heartbeats, even when suspended",
    () =>
        withFleet({ brokers: 0 }, async ({ keep }) => {
            const port = await freePort();
            const service = startFixture('listen-process.js', {
                aliveTimeoutCorrection: 2000,
                port,
            });
            const sender = new Sender(port);
            const timer = setInterval(() => sender.up({ host: '127.0.0.1', port: 1 }), 200);

            [
                { close: () => clearInterval(timer) },
                sender,
                { close: () => service.kill() },
            ].forEach(keep);
            await service.waitForEvent(({ event }) => event === 'add');
            const watch = keep(new RunningCli(['watch', '--json', '--port', port]));
            await watch.logged('"state":"up"');
            watch.signal('SIGSTOP');
            await counterReaches(service, 'ups', (await service.call('servers')).stats.ups + 15);
            expect((await service.call('servers')).stats).toMatchObject({
                added: 1,
                removed: 0,
            });
        }),
);
