'use strict';

// Attacks from SECURITY.md, and the renewal of TLS files.

const { once } = require('node:events');
const { mkdtempSync, writeFileSync } = require('node:fs');
const net = require('node:net');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const tls = require('node:tls');

const { clusterOptions } = require('../../../../index.js');
const { makeCertificates } = require('../../../helpers/kubernetes/certificates.js');
const { sign } = require('../../../helpers/signature.js');
const { Sender, datagram, freePort } = require('../../../helpers/udp.js');
const { SILENT } = require('../world.js');
const { scenario } = require('./lease-helpers.js');

const KEY = 'the key of this fleet';
const PASSWORD = 'hunter2';

/** Writes each text to a file of that name. Returns the paths, by name. */
function writeFiles(texts, directory = mkdtempSync(join(tmpdir(), 'security-'))) {
    const paths = { directory };

    for (const [name, text] of Object.entries(texts)) {
        paths[name] = join(directory, name);
        writeFileSync(paths[name], text);
    }
    return paths;
}

/** Adds an unannounced broker that also has a TLS port, and requires a client certificate there. */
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

exports['TLS: renewed files are used without a restart, and half-written ones are ignored'] =
    scenario(
        async world => {
            const [old, renewed] = [1, 2].map(() => makeCertificates(['127.0.0.1']));
            const [brokerFiles, files] = [writeFiles(old), writeFiles(old)];
            const { broker, tlsPort } = await addTlsBroker(world, brokerFiles);
            const warnings = [];
            const { clusterManagers } = clusterOptions(
                { logger: { ...SILENT, warn: line => warnings.push(line) } },
                {
                    IMQ_REDIS_TLS_CA_FILE: files.authority,
                    IMQ_REDIS_TLS_CERT_FILE: files.cert,
                    IMQ_REDIS_TLS_KEY_FILE: files.key,
                    REDIS_CLUSTER: `rediss://127.0.0.1:${tlsPort}`,
                },
            );
            const queue = await world.queue({ brokers: [broker], clusterManagers });
            const restartAndSend = async () => {
                await broker.stop();
                await broker.start({ announce: false });
                await world.connected([broker], 'Work:reader');
                await world.send(queue);
                await world.expect('the message arrives', () => world.lost === 0);
            };

            // The new certificate is there, but its key isn't yet.
            writeFiles({ cert: renewed.cert }, files.directory);
            await world.expect('a warning', () => /previous TLS files.*tls\.cert/.test(warnings));
            await restartAndSend();
            writeFiles({ authority: renewed.authority.slice(0, 300) }, files.directory);
            await restartAndSend();

            writeFiles(renewed, files.directory);
            writeFiles(renewed, brokerFiles.directory);
            await restartAndSend();

            // A queue with other credentials opens its own connections, from the last good files.
            writeFiles({ key: '' }, files.directory);
            await broker.call('ACL', 'SETUSER', 'late', 'on', '>secret', '~*', '+@all');
            const login = { password: 'secret', username: 'late' };

            await world.queue({ ...login, brokers: [broker], clusterManagers, name: 'Late' });
        },
        { brokers: 0 },
    );

for (const usesTls of [false, true]) {
    const outcome = usesTls ? 'nothing with TLS' : 'the password without TLS';

    exports[`security: a stranger who replays a crashed broker's heartbeat gets ${outcome}`] =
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

                // The stranger has a certificate for the address, but from another authority.
                let [attempts, overheard] = [0, ''];
                const eavesdrop = socket =>
                    socket
                        .on('error', () => {})
                        .once('data', data => {
                            overheard += data;
                            socket.destroy();
                        });
                const stranger = usesTls
                    ? tls.createServer(makeCertificates(['127.0.0.1']), eavesdrop)
                    : net.createServer(eavesdrop);

                stranger.on('connection', socket => socket.on('close', () => (attempts += 1)));
                await once(stranger.listen(port, '127.0.0.1'), 'listening');
                world.defer(() => stranger.close());
                repeat(world, () => recorded);
                await world.expect('the service tries the stranger', () => attempts >= 2);
                world.check(outcome, usesTls ? overheard === '' : overheard.includes(PASSWORD));
            },
            { brokers: 0 },
        );
}

exports['security: a forged lease index does not reach keys outside its queue'] = scenario(
    async (world, broker) => {
        const consumer = '00000000-0000-8000-8000';
        const lease = `imq:Work:worker:${consumer}-000000000002:${Date.now() + 600_000}`;
        const packet = JSON.stringify({ from: 'Other', id: 'id', message: world.message() });

        await broker.call('RPUSH', 'billing:Payments', 'secret');
        await broker.call('RPUSH', lease, packet);
        await broker.call('ZADD', `imq:Work:lease-index:${consumer}`, 1, 'billing:Payments');
        await broker.call('ZADD', `imq:Work:lease-index:${consumer}`, 2, lease);
        // This heartbeat says that the consumer has crashed.
        await broker.call('ZADD', 'imq:Work:lease-heartbeats', 2 ** 50, consumer);
        await world.queue();
        await world.expect('the real lease is recovered', () => world.lost === 0);
        world.check('the list is intact', (await broker.call('LLEN', 'billing:Payments')) === 1);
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
                world.check('all are read up to the limit', inUse() === 3);
                world.check('no warning up to the limit', !/fleetFull/.test(world.warnings));
            }
        }
        await world.expect('at most three are in use', () => inUse() <= 3);
        world.check('a warning', /no longer reading.*maxBrokers is 3/.test(world.warnings));
        await world.send(queue);
    },
    { brokers: 1, manager: { maxBrokers: 3 } },
);
