'use strict';

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { existsSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { resolve } = require('node:path');
const { Redis } = require('ioredis');

const { Connection } = require('../../../lib/cli/fleet/connection.js');
const { BrokerPoller } = require('../../../lib/cli/fleet/poller.js');
const { probeTcp } = require('../../../lib/cli/fleet/probe-tcp.js');
const { waitFor } = require('../../../harness/wait.js');
const { COMMAND, RunningCli, runCli, withFleet } = require('../../support/cli.js');
const { counterReaches } = require('../../support/events.js');
const { startFakeTcpServer } = require('../../support/fake-tcp-server.js');
const { startFixture } = require('../../support/start-fixture.js');
const { onLinux } = require('../../support/skip-if.js');
const { Sender, freePort } = require('../../support/udp.js');

const SHELL_COMMAND = `"${COMMAND.join('" "')}"`;

const inTerminal = line => spawn('script', ['--quiet', '--return', '--command', line, '/dev/null']);
const scenario = (title, brokers, test) =>
    it.concurrent(`${title}`, () => withFleet({ brokers }, test));

it.concurrent.each([
    ['doctor --expect 0', /--expect.*invalid.*from 1/],
    ['doctor redis', /address 1 must be 'host:port'/],
    ['queues --brokers a:1,b', /entry 2 of --brokers/],
    ['watch --password-file /no/file', /--password-file.*\(ENOENT\)/],
    ['queues --key-file /no/file', /key file: No such file/],
    ['serve --http 192.0.2.1:80', /Cannot serve on port 80 .*--http/],
    ['announce 0.0.0.0:6379', /the host is not/],
])('exits with a usage error for `%s`', async (line, message) => {
    expect(await runCli(line.split(' '))).toMatchObject({
        code: 2,
        stderr: expect.stringMatching(message),
    });
});

scenario(
    'watch reports a broker going silent, being lost and coming back',
    1,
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
    0,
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
        expect(await probeTcp(redis.options)).toMatchObject({ code: 'ECONNREFUSED' });
    },
);

scenario('doctor prints a docs path that works from any directory', 0, async ({ run }) => {
    const { stdout } = await run(['doctor'], { cwd: tmpdir() });
    const [page] = stdout.match(/(?<=: )[^:]*troubleshooting\.md/);

    expect(existsSync(resolve(tmpdir(), page))).toBe(true);
});

scenario('doctor groups checks that were skipped for the same reason', 0, async ({ run }) => {
    const { stdout } = await run(['doctor', '127.0.0.1:1']);

    expect(stdout.match(/^.*skipped: 127.0.0.1:1 is refusing.*$/gm)).toEqual([
        expect.stringMatching(/messages, delayed messages, events, .*settings/),
    ]);
});

scenario('dev prints a broker list that --brokers accepts', 0, async ({ serve }) => {
    const { command } = await serve(['dev', '--brokers', 2]);

    await command.logged('Broker list for');
    const output = command.lines.join('\n');
    const addresses = output.match(/(?<=Broker \d is )\S+/g);
    const [list] = output.match(/(?<=--brokers: )\S+/);
    const { stdout } = await runCli(['brokers', '--json', '--brokers', list]);

    expect(list).toBe(`${addresses[0]},${addresses[1]}`);
    expect(JSON.parse(stdout).brokers).toMatchObject(
        addresses.map(address => ({ address, isUsable: true })),
    );
});

scenario(
    'the tables and metrics count batches and label them as such',
    1,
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

scenario('dev breaks and repairs a broker with keyboard shortcuts', 0, async ({ fleet, keep }) => {
    const http = `127.0.0.1:${await freePort()}`;
    const dev = spawn(COMMAND[0], [COMMAND[1], 'dev', '--port', fleet.port, '--http', http]);
    const second = async () => (await (await fetch(`http://${http}/fleet.json`)).json()).brokers[1];
    const becomes = (state, code) =>
        waitFor(
            () =>
                second().then(
                    it => it?.state === state && it.fault?.code === code && it,
                    () => false,
                ),
            20_000,
        );

    keep({ close: () => dev.kill() });
    await becomes('up');
    for (const [keys, ...result] of [
        ['2m', 'up', 'memoryFull'],
        ['f', 'up', 'timeout'],
        ['h', 'up'],
        ['k', 'lost', 'refused'],
        ['r', 'up'],
    ]) {
        dev.stdin.write(keys);
        await becomes(...result);
    }
    await new Redis((await second()).address, { retryStrategy: null }).shutdown().catch(() => {});
    await becomes('lost', 'refused');
    dev.stdin.write('q');
    expect(await once(dev, 'exit')).toEqual([0, null]);
});

describe('dev without Redis installed', () => {
    const env = { HOME: '/dev/null', PATH: '/no/such/folder' };

    it.each([
        ["doesn't download without a terminal", [], /^error: Cannot find redis-server/],
        [
            'downloads without a terminal if --download is set',
            ['--download'],
            /^Redis is not installed. Unpacking/,
        ],
    ])('%s', async (_, args, message) => {
        expect(await runCli(['dev', ...args], { env })).toMatchObject({
            code: 1,
            stderr: expect.stringMatching(message),
        });
    });

    onLinux('it needs script(1)', it).each([
        ['y', true],
        ['', false],
    ])('prompts in a terminal and respects the answer %j', async (answer, downloads) => {
        const terminal = inTerminal(`env HOME=${env.HOME} PATH=${env.PATH} ${SHELL_COMMAND} dev`);
        let output = '';

        terminal.stdout.on('data', text => (output += text));
        await waitFor(() => output.includes('[y/N]'), 20_000);
        terminal.stdin.write(`${answer}\n`);
        expect(await once(terminal, 'close')).toEqual([1, null]);
        expect(output.includes('Unpacking')).toBe(downloads);
    });
});

it('closes the connection to a dead broker only once', () =>
    withFleet({ brokers: 1 }, async ({ brokers: [broker] }) => {
        const poller = new BrokerPoller(broker, { access: {}, prefix: 'imq' });
        const disconnect = jest.spyOn(Connection.prototype, 'close');

        await poller.poll([], true);
        await broker.kill();
        for (let count = 0; count < 3; count++) {
            await poller.poll([], true);
        }
        expect(new Set(disconnect.mock.contexts).size).toBe(disconnect.mock.calls.length);
    }));

scenario(
    'watch survives malicious replies without revealing the password',
    0,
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

scenario(
    'never prints control characters that come from a broker',
    1,
    async ({ brokers, keep }) => {
        const name = 'Orders\x9b\u202e';
        const hostile = keep(await startFakeTcpServer('-ERR \u202e\r\n'));
        const list = ['--brokers', [brokers[0].address, hostile.address]];
        const http = `127.0.0.1:${await freePort()}`;
        const read = async path => (await fetch(`http://${http}${path}`)).text();

        await brokers[0].call('LPUSH', `imq:${name}:dead-letters`, 'x');
        const watch = keep(new RunningCli(['watch', '--json', ...list]));
        await keep(new RunningCli(['serve', '--http', http, ...list])).logged(
            'The dashboard is at',
        );
        const results = await Promise.all(
            ['queues', 'doctor', 'brokers'].map(verb => runCli([verb, '--json', ...list])),
        );
        const outputs = [
            ...results.map(({ stdout }) => stdout),
            (await watch.logged('failed PING')).text,
            await waitFor(() => read('/metrics').then(text => text.includes('Orders') && text)),
            await read('/fleet.json'),
        ];

        expect(JSON.parse(outputs[0]).queues).toMatchObject([{ name }]);
        expect(outputs.filter(text => /[\x9b\u202e]/.test(text))).toEqual([]);
    },
);
