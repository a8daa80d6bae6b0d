'use strict';

// Makes real rpc calls through this checkout's addon, and fails unless they're all answered. The
// release workflow runs it against each binary, on its target platform, before publishing.
//
//     node scripts/try-addon.js 127.0.0.1:6379
//
// The argument is the address of a Redis server with no password. Set IMQ_CORE_DIR to use a
// different core and rpc. The checks cover the code that differs between platforms: TCP, UDP, the
// resolver, and the ciphers.

const assert = require('node:assert/strict');
const { X509Certificate } = require('node:crypto');
const { once } = require('node:events');
const { readFileSync } = require('node:fs');
const { connect } = require('node:net');
const { basename, join } = require('node:path');
const { createServer } = require('node:tls');

const { Calculator, CalculatorClient } = require('../harness/calculator.js');
const { Announcer, RustUDPClusterManager } = require('../index.js');
const { freePort } = require('../lib/testing/ports.js');

const TIMEOUT_MS = 120_000;

/** The last string is large enough to need many socket reads and writes. */
const TEXTS = [...Array.from({ length: 99 }, (_, number) => `é${number}`), 'x'.repeat(2_000_000)];

const logger = { log() {}, info() {}, warn: console.error, error: console.error };

async function main(address) {
    const [, host, port] = /^([^:]+):(\d+)$/.exec(address) ?? [];

    if (!host) {
        fail(`Expected the HOST:PORT of a Redis, but got "${address}".`);
    }
    const redis = { host, port: Number(port) };

    await trial('a list of brokers', { brokers: [address] });
    await trial('atLeastOnce', { brokers: [address], atLeastOnce: true });
    await tryHeartbeats(redis);
    await tryTls(redis);

    const binary = Object.keys(require.cache).find(file =>
        /imqueue-udp-cluster\.[\w-]+\.node$/.test(file),
    );
    // GitHub's runners have this DLL, so the calls above wouldn't reveal a dependency on it.
    assert.ok(
        process.platform !== 'win32' || !/vcruntime\d+\.dll/i.test(readFileSync(binary, 'latin1')),
        `${binary} needs the Visual C++ Redistributable: see .cargo/config.toml`,
    );
    console.log(`${basename(binary)} works with Node.js ${process.version}`);
}

async function tryHeartbeats(redis) {
    const port = await freePort();
    const destinations = [`127.0.0.1:${port}`];
    const announcer = new Announcer({ ...redis, destinations, interval: 0.2, logger });

    await announcer.start();
    // Nothing else listens on this port, so there's no need to relay.
    await trial('heartbeats', { port, relay: false });
    await announcer.stop();
}

/** Terminates TLS in Node.js, so Redis doesn't need a certificate. */
async function tryTls(redis) {
    const pem = readFileSync(join(__dirname, 'localhost.pem'));
    const proxy = createServer({ cert: pem, key: pem }, client => {
        const server = connect(redis);

        client.on('error', () => server.destroy()).pipe(server);
        server.on('error', () => client.destroy()).pipe(client);
    });

    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    const brokers = [`localhost:${proxy.address().port}`];
    await trial(
        'TLS to a host name',
        { brokers },
        { tls: { ca: new X509Certificate(pem).toString() } },
    );
    proxy.close();
}

async function trial(title, managerOptions, queueOptions) {
    const manager = new RustUDPClusterManager({ ...managerOptions, logger });
    const options = { ...queueOptions, clusterManagers: [manager], logger };
    const [service, client] = [new Calculator(options), new CalculatorClient(options)];

    await Promise.all([service.start(), client.start(), manager.ready()]);
    const replies = await Promise.all(TEXTS.map(text => client.remoteCall(text, 'echo')));
    const [{ pending, written }] = Object.values(manager.stats().brokers);

    assert.ok(
        replies.every((reply, index) => reply === TEXTS[index]),
        `${title}: a reply differs from its call`,
    );
    assert.ok(
        pending + written >= 2 * TEXTS.length,
        `${title}: the addon did not carry all calls and replies`,
    );
    await Promise.all([client.destroy(), service.destroy()]);
    await manager.destroy();
    console.log(`${title}: ${replies.length} calls were answered`);
}

function fail(reason) {
    console.error(reason);
    process.exit(1);
}

// The process must exit on its own after the last trial. Exiting any earlier is also a failure.
process.exitCode = 1;
setTimeout(fail, TIMEOUT_MS, `The trials have not ended after ${TIMEOUT_MS} ms.`).unref();
main(process.argv[2] ?? '').then(() => (process.exitCode = 0), fail);
