'use strict';

// Attacks from SECURITY.md, and TLS certificate renewal.

const { once } = require('node:events');
const { mkdtempSync, writeFileSync } = require('node:fs');
const net = require('node:net');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const tls = require('node:tls');

const { silentLogger } = require('../../../../harness/helpers.js');
const { clusterOptions } = require('../../../../index.js');
const { makeCertificates } = require('../../../support/kubernetes/certificates.js');
const { sign } = require('../../../support/signature.js');
const { Sender, datagram, freePort } = require('../../../support/udp.js');
const { scenario } = require('./helpers.js');

const KEY = 'the-key-of-this-fleet';
const PASSWORD = 'hunter2';

/** Writes each value to a file named after its key, and returns the paths under the same keys. */
function writeFiles(texts, directory = mkdtempSync(join(tmpdir(), 'security-'))) {
    const paths = { directory };

    for (const [name, text] of Object.entries(texts)) {
        paths[name] = join(directory, name);
        writeFileSync(paths[name], text);
    }
    return paths;
}

/** Adds an unannounced broker with an extra TLS port that requires a client certificate. */
async function addTlsBroker(world, files, args = []) {
    const tlsPort = await freePort();
    const tlsArgs = ['--tls-port', String(tlsPort), '--tls-ca-cert-file', files.authority];
    const broker = await world.fleet.add({
        announce: false,
        args: [...tlsArgs, '--tls-cert-file', files.cert, '--tls-key-file', files.key, ...args],
    });

    return { broker, tlsPort };
}

/** Sends a datagram to the fleet's port every 50 ms, until the returned function is called. */
function repeat(world, makeDatagram) {
    const sender = new Sender(world.fleet.port);
    const timer = setInterval(() => sender.send(makeDatagram()), 50);

    world.defer(() => (clearInterval(timer), sender.close()));
    return () => clearInterval(timer);
}

for (const isCopied of [false, true]) {
    exports[
        `TLS: renewed files are used without a restart, and half-written ones are ignored${isCopied ? ' (core 3.5+)' : ''}`
    ] = scenario(
        async world => {
            const [old, renewed] = [1, 2].map(() => makeCertificates(['127.0.0.1']));
            const [brokerFiles, files] = [writeFiles(old), writeFiles(old)];
            const { broker, tlsPort } = await addTlsBroker(world, brokerFiles);
            const warnings = [];
            const Queue = isCopied ? require('../newer-core.js').TlsCopyingQueue : undefined;
            // Core only sees `process.env`, but clusterOptions() also takes the variables directly.
            const env = Object.assign(isCopied ? process.env : {}, {
                IMQ_REDIS_TLS_CA_FILE: files.authority,
                IMQ_REDIS_TLS_CERT_FILE: files.cert,
                IMQ_REDIS_TLS_KEY_FILE: files.key,
                REDIS_CLUSTER: `rediss://127.0.0.1:${tlsPort}`,
            });
            const logger = { ...silentLogger, warn: line => warnings.push(line) };
            const options = { ...clusterOptions({ logger }, env), Queue, brokers: [broker] };
            const queue = await world.queue(options);
            const restartAndSend = async () => {
                await broker.stop();
                await broker.start({ announce: false });
                await world.connected([broker], 'Work:reader');
                await world.send(queue);
                await world.expect('the message arrives', () => world.lost === 0);
            };

            // Simulate a renewal that has written the certificate but not the key.
            writeFiles({ cert: renewed.cert }, files.directory);
            await world.expectMatch(
                'the mismatch is logged',
                () => warnings,
                /previous TLS files.*tls\.cert/,
            );
            await restartAndSend();
            writeFiles({ authority: renewed.authority.slice(0, 300) }, files.directory);
            await restartAndSend();

            writeFiles(renewed, files.directory);
            writeFiles(renewed, brokerFiles.directory);
            await restartAndSend();

            // A queue with different credentials opens new connections, using the last valid files.
            writeFiles({ key: '' }, files.directory);
            await broker.call('ACL', 'SETUSER', 'late', 'on', '>secret', '~*', '+@all');
            const credentials = { password: 'secret', username: 'late' };

            await world.queue({ ...credentials, ...options, name: 'Late' });
        },
        { brokers: 0 },
    );
}

for (const usesTls of [false, true]) {
    const outcome = usesTls ? 'nothing with TLS' : 'the password without TLS';

    exports[`security: an attacker who replays a crashed broker's heartbeat gets ${outcome}`] =
        scenario(
            async world => {
                const { authority: ca, cert, key } = makeCertificates(['127.0.0.1']);
                const files = writeFiles({ authority: ca, cert, key, keyFile: KEY });
                const user = ['--user', 'app', 'on', `>${PASSWORD}`, '~*', '&*', '+@all'];
                const { broker, tlsPort } = await addTlsBroker(world, files, user);
                const port = usesTls ? tlsPort : broker.port;
                const manager = world.createManager({ keyFile: files.keyFile });
                const up = datagram({ host: '127.0.0.1', interval: 0.1, port, transport: 'plain' });
                let recorded;
                const stopHeartbeats = repeat(world, () => (recorded = sign(up, KEY)));
                const queue = await world.queue({
                    brokers: [broker],
                    clusterManagers: [manager],
                    password: PASSWORD,
                    tls: usesTls && { ca, cert, key },
                    username: 'app',
                });

                await world.send(queue);
                await world.expect('the message arrives', () => world.lost === 0);
                stopHeartbeats();
                await Promise.all([broker.kill(), once(manager, 'remove')]);

                // The attacker's certificate is for the right address, but from another authority.
                let [attempts, overheard] = [0, ''];
                const eavesdrop = socket =>
                    socket
                        .on('error', () => {})
                        .once('data', data => {
                            overheard += data;
                            socket.destroy();
                        });
                const attacker = usesTls
                    ? tls.createServer(makeCertificates(['127.0.0.1']), eavesdrop)
                    : net.createServer(eavesdrop);

                attacker.on('connection', socket => socket.on('close', () => (attempts += 1)));
                await once(attacker.listen(port, '127.0.0.1'), 'listening');
                world.defer(() => attacker.close());
                repeat(world, () => recorded);
                await world.expectAtLeast(
                    'the service connects to the attacker',
                    () => attempts,
                    2,
                );
                if (usesTls) {
                    world.checkEqual('the attacker receives nothing', overheard, '');
                } else {
                    world.checkMatch('the attacker receives the password', overheard, PASSWORD);
                }
            },
            { brokers: 0 },
        );
}

exports["security: a forged lease index can't reach keys outside its queue"] = scenario(
    async (world, broker) => {
        const consumer = '00000000-0000-8000-8000';
        const lease = `imq:Work:worker:${consumer}-000000000002:${Date.now() + 600_000}`;
        const packet = JSON.stringify({ from: 'Other', id: 'id', message: world.message() });

        await broker.call('RPUSH', 'billing:Payments', 'secret');
        await broker.call('RPUSH', lease, packet);
        await broker.call('ZADD', `imq:Work:lease-index:${consumer}`, 1, 'billing:Payments');
        await broker.call('ZADD', `imq:Work:lease-index:${consumer}`, 2, lease);
        // This score marks the consumer as crashed.
        await broker.call('ZADD', 'imq:Work:lease-heartbeats', 2 ** 50, consumer);
        await world.queue();
        await world.expect('the real lease is recovered', () => world.lost === 0);
        world.checkEqual(
            'the foreign list is intact',
            await broker.call('LLEN', 'billing:Payments'),
            1,
        );
    },
    { brokers: 1, manager: { atLeastOnce: true } },
);

exports['security: brokers that have left but still respond count toward maxBrokers'] = scenario(
    async world => {
        const queue = await world.queue();
        const inUse = () => Object.keys(world.manager.stats().brokers).length;

        for (let count = 0; count < 6; count += 1) {
            const broker = await world.fleet.add();

            await world.connected([broker], 'Work:reader');
            await Promise.all([broker.leave(), once(world.manager, 'remove')]);
            if (count === 1) {
                world.checkEqual('brokers are read up to the limit', inUse(), 3);
                world.checkNoMatch(
                    'nothing is logged within the limit',
                    world.warnings,
                    /fleetFull/,
                );
            }
        }
        await world.expectAtMost('at most three brokers are in use', inUse, 3);
        world.checkMatch(
            'the limit is logged',
            world.warnings,
            /no longer reading.*maxBrokers is 3/,
        );
        await world.send(queue);
    },
    { brokers: 1, manager: { maxBrokers: 3 } },
);
