'use strict';

// The causes that ready() gives for mistakes in a setup.

const { randomBytes } = require('node:crypto');
const { createSocket } = require('node:dgram');
const { once } = require('node:events');
const { mkdtempDisposableSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { Calculator } = require('../../examples/calculator.js');
const { silentLogger: logger } = require('../../harness/helpers.js');
const { waitFor } = require('../../harness/wait.js');
const { Announcer, RustUDPClusterManager } = require('../../index.js');
const { startFleet } = require('../../lib/testing/index.js');
const { sign } = require('../support/signature.js');
const { Receiver, Sender, datagram, freePort } = require('../support/udp.js');

const UNTRUSTED = /public address or name, and they are unsigned/;
const UNSIGNED = /no valid signature/;
const KEY = randomBytes(32).toString('hex');
const folder = mkdtempDisposableSync(join(tmpdir(), 'imqueue-not-ready-'));
const keyFile = join(folder.path, 'keys');

let resources;

beforeAll(() => writeFileSync(keyFile, KEY, { mode: 0o600 }));
afterAll(() => folder.remove());
beforeEach(() => (resources = new AsyncDisposableStack()));
afterEach(() => resources.disposeAsync());

async function startService(manager, options) {
    const service = new Calculator({ clusterManagers: [manager], logger, ...options });

    resources.defer(() => service.destroy());
    await service.start();
}

async function listen(options) {
    const port = await freePort();
    const manager = new RustUDPClusterManager({ logger, port, relay: false, ...options });

    await once(manager, 'listening');
    return { manager, sender: resources.adopt(new Sender(port), own => own.close()) };
}

/** Announces a signed broker to these UDP ports, and waits until the manager has seen it leave. */
async function joinAndLeave(manager, ports) {
    const announcer = new Announcer({
        destinations: ports.map(port => `127.0.0.1:${port}`),
        host: '127.0.0.1',
        keyFile,
        logger,
        port: await freePort(),
    });

    await announcer.start();
    await waitFor(() => manager.servers.length === 1);
    await announcer.stop();
    await waitFor(() => manager.servers.length === 0);
}

const reasonOf = manager =>
    manager.ready({ signal: AbortSignal.abort() }).catch(error => error.message);

it.each([
    ['a public IPv4 address', { host: '203.0.113.5' }, {}, UNTRUSTED],
    ['a global IPv6 address', { host: '[2001:db8::5]' }, {}, UNTRUSTED],
    ["a pod's short name", { host: 'redis-0.redis' }, {}, UNTRUSTED],
    ['only a `down`', { type: 'down' }, {}, /are draining or stopping/],
    ['another name', { name: 'theirs' }, { name: 'ours' }, /The name or maxBrokers option/],
    ['no signature', {}, { keyFile }, UNSIGNED],
    [
        'no signature and a public address',
        { host: '203.0.113.5' },
        { keyFile, signatures: 'warn' },
        UNSIGNED,
    ],
    [
        'another name, if it needs no signature',
        { name: 'theirs' },
        { keyFile, name: 'ours', signatures: 'warn' },
        /The name or maxBrokers option/,
    ],
])('ready() says why it ignores a broker with %s', async (_, broker, options, cause) => {
    const { manager, sender } = await listen(options);

    await sender.send(datagram({ id: 'a', ...broker }));
    await waitFor(() => manager.stats().discovery.datagrams > 0);
    await startService(manager);

    expect(await reasonOf(manager)).toMatch(/^not ready: no brokers found/);
    expect(await reasonOf(manager)).toMatch(cause);
});

it.each(['listed', 'announced'])(
    'ready() names ignored heartbeats after a dead %s broker',
    async source => {
        const dead = { host: '127.0.0.1', id: 'dead', port: await freePort() };
        const isListed = source === 'listed';
        const { manager, sender } = await listen(
            isListed && { brokers: [`127.0.0.1:${dead.port}`] },
        );

        await startService(manager);
        if (!isListed) {
            await sender.up(dead);
            await waitFor(() => manager.servers.length === 1);
            await sender.down(dead);
            await waitFor(() => manager.servers.length === 0);
        }
        expect(await reasonOf(manager)).not.toMatch(/announce|heartbeat/i);
        await sender.up({ host: 'redis-0.redis', id: 'a' });
        await waitFor(() => manager.stats().discovery.ignored.untrusted > 0);

        expect(await reasonOf(manager)).toMatch(UNTRUSTED);
    },
);

it("ready() doesn't blame heartbeats that were only ignored before the last broker left", async () => {
    const dead = { host: '127.0.0.1', id: 'dead', port: await freePort() };
    const { manager, sender } = await listen();

    await startService(manager);
    await sender.up({ ...dead, host: 'redis-0.redis' });
    await waitFor(async () => UNTRUSTED.test(await reasonOf(manager)));
    await sender.up(dead);
    await waitFor(() => manager.servers.length === 1);
    await sender.down(dead);
    await waitFor(() => manager.servers.length === 0);

    expect(await reasonOf(manager)).not.toMatch(/heartbeat/i);
});

it('ready() names the unsigned heartbeats that follow a signed broker', async () => {
    const { manager, sender } = await listen({ keyFile });

    await startService(manager);
    await joinAndLeave(manager, [sender.port]);
    expect(await reasonOf(manager)).not.toMatch(/heartbeat/i);
    await sender.up({ id: 'unsigned' });
    await waitFor(() => manager.stats().discovery.unauthenticated.unsigned > 0);

    expect(await reasonOf(manager)).toMatch(UNSIGNED);
});

it.each([
    ['behind', -3_600_000],
    ['ahead', 3_600_000],
])('ready() blames the clock rather than the key if a broker is an hour %s', async (_, skew) => {
    const { manager, sender } = await listen({ keyFile });

    await startService(manager);
    await sender.send(sign(datagram({ transport: 'plain' }), KEY, Date.now() + skew));
    await waitFor(() => manager.stats().discovery.unauthenticated.clockSkew > 0);

    expect(await reasonOf(manager)).toMatch(/clock is too far/);
    expect(await reasonOf(manager)).not.toMatch(UNSIGNED);
});

it("ready() doesn't blame the key for a signed heartbeat that arrives after its `down`", async () => {
    const { manager, sender } = await listen({ keyFile });
    const receiver = resources.adopt(await new Receiver().bind(), own => own.close());

    await startService(manager);
    await joinAndLeave(manager, [sender.port, receiver.port]);
    await sender.send((await receiver.received(1))[0]);
    await waitFor(() => manager.stats().discovery.unauthenticated.replay > 0);

    expect(await reasonOf(manager)).not.toMatch(UNSIGNED);
});

it('ready() says that another program holds the UDP port', async () => {
    const holder = resources.use(createSocket('udp4').bind(0));

    await once(holder, 'listening');
    const manager = new RustUDPClusterManager({ logger, port: holder.address().port });

    await startService(manager);

    expect(await reasonOf(manager)).toMatch(/port is not open. See the bindFailed/);
});

it.each([
    ['CRLF', 'secret\r'],
    ['a byte order mark', '\ufeffsecret'],
])('ready() points out the hidden character in a password file with %s', async (_, password) => {
    const fleet = resources.adopt(await startFleet({ brokers: 1 }), own => own.stop());
    const [broker] = fleet.brokers;

    await broker.call('CONFIG', 'SET', 'requirepass', 'secret');
    const manager = new RustUDPClusterManager({ brokers: [broker.address], logger });

    await startService(manager, { password });
    await waitFor(async () => /WRONGPASS/.test(await reasonOf(manager)));

    expect(await reasonOf(manager)).toContain('The password has a hidden character');
});
