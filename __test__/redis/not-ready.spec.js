'use strict';

// The causes that ready() gives for mistakes in a setup.

const { once } = require('node:events');

const { Calculator } = require('../../examples/calculator.js');
const { silentLogger: logger } = require('../../harness/helpers.js');
const { waitFor } = require('../../harness/wait.js');
const { RustUDPClusterManager } = require('../../index.js');
const { startFleet } = require('../../lib/testing/index.js');
const { Sender, freePort } = require('../support/udp.js');

let resources;

beforeEach(() => (resources = new AsyncDisposableStack()));
afterEach(() => resources.disposeAsync());

async function startService(manager, options) {
    const service = new Calculator({ clusterManagers: [manager], logger, ...options });

    resources.defer(() => service.destroy());
    await service.start();
}

const reasonOf = manager =>
    manager.ready({ signal: AbortSignal.abort() }).catch(error => error.message);

it.each([
    ['a public IPv4 address', { host: '203.0.113.5' }, {}, /unsigned.*public address or name/],
    ['a global IPv6 address', { host: '[2001:db8::5]' }, {}, /unsigned.*public address or name/],
    ["a pod's short name", { host: 'redis-0.redis' }, {}, /unsigned.*public address or name/],
    ['another name', { name: 'theirs' }, { name: 'ours' }, /The name or maxBrokers option/],
])('ready() says why it ignores a broker with %s', async (_, broker, options, cause) => {
    const port = await freePort();
    const manager = new RustUDPClusterManager({ logger, port, relay: false, ...options });
    const sender = resources.adopt(new Sender(port), own => own.close());

    await once(manager, 'listening');
    await sender.up({ id: 'a', ...broker });
    await waitFor(() => manager.stats().discovery.datagrams > 0);
    await startService(manager);

    expect(await reasonOf(manager)).toMatch(/^not ready: no brokers found/);
    expect(await reasonOf(manager)).toMatch(cause);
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
