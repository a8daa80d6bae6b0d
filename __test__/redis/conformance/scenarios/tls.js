'use strict';

// The `tls` option from core 3.5, which we support on every version of core.

const { createPrivateKey } = require('node:crypto');
const { once } = require('node:events');
const { mkdtempSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { freePort } = require('../../../support/ports.js');
const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');
const { makeCertificates } = require('../../../support/kubernetes/certificates.js');

/** Announces a broker that requires a client certificate. Returns working TLS options. */
async function addTlsBroker(world, args = []) {
    const { authority: ca, cert, key } = makeCertificates(['127.0.0.1']);
    const [directory, port] = [mkdtempSync(join(tmpdir(), 'tls-')), await freePort()];
    const files = Object.entries({ 'ca-cert': ca, cert, key }).flatMap(([name, text]) => {
        writeFileSync(join(directory, name), text);
        return [`--tls-${name}-file`, join(directory, name)];
    });

    await world.fleet.add({
        announce: false,
        args: ['--tls-port', String(port), ...files, ...args],
    });
    await world.announce(port);
    return { ca, cert, key };
}

const encrypt = (key, passphrase) =>
    createPrivateKey(key).export({
        cipher: 'aes-256-cbc',
        format: 'pem',
        passphrase,
        type: 'pkcs8',
    });

exports['TLS: messages and events are delivered with each valid configuration'] = {
    brokers: 0,
    control: false,
    async run(world) {
        const good = await addTlsBroker(world);
        const variants = [
            { ...good, ca: [Buffer.from(good.ca)], servername: 'localhost' },
            { ...good, key: encrypt(good.key, 'secret'), passphrase: 'secret' },
            { ...good, ca: undefined, rejectUnauthorized: false },
        ];

        for (const [index, tls] of variants.entries()) {
            const queue = await world.queue({ brokers: [], name: `Work${index}`, tls });

            await queue.send(queue.name, { ...world.message(), text: 'x'.repeat(3_000_000) });
            await queue.subscribe(queue.name, world.receive);
            await queue.publish(world.message());
        }
    },
};

for (const [supported, other] of [
    ['TLSv1.2', 'TLSv1.3'],
    ['TLSv1.3', 'TLSv1.2'],
]) {
    exports[`TLS: minVersion and maxVersion are enforced against a ${supported} broker`] = {
        brokers: 0,
        control: false,
        env: { IMQ_SEND_INIT_TIMEOUT: '1500' },
        async run(world) {
            const good = await addTlsBroker(world, ['--tls-protocols', supported]);
            const only = version => ({ ...good, maxVersion: version, minVersion: version });
            const error = await world
                .createQueue('Bad', { tls: only(other) })
                .send('Work', {})
                .catch(reason => reason);

            world.checkMatch('the error names the cause', error.message, /allowed TLS versions/);
            await world.send(await world.queue({ brokers: [], tls: only(supported) }));
        },
    };
}

// Core 3.4 and earlier don't support TLS, so the control leaks the password.
exports['TLS: the password is never sent in clear text, and unsupported options throw'] = {
    brokers: 0,
    async run(world) {
        const greetings = [];
        const server = await startFakeTcpServer(socket =>
            socket.once('data', data => greetings.push(data)),
        );
        const password = 'hunter2';

        world.defer(() => server.close());
        await world.announce(server.port);
        for (const tls of [
            { checkServerIdentity() {} },
            { ciphers: 'AES128-SHA' },
            { maxVersion: 'TLSv1.1' },
            { minVersion: '1.3' },
        ]) {
            try {
                world.createQueue('Bad', { password, tls });
                world.fail(`tls.${Object.keys(tls)} throws`);
            } catch (error) {
                world.checkMatch(
                    'the error names the option',
                    error.message,
                    `"tls.${Object.keys(tls)}"`,
                );
            }
        }
        world
            .createQueue('Work', { password, tls: { minVersion: 'TLSv1.3' } })
            .start()
            .catch(() => {});
        await world.expect('the queue connects', () => greetings.length > 0);
        world.checkNoMatch(
            "the password isn't sent in clear text",
            greetings.map(String),
            password,
        );
        world.receive(world.message());
    },
};

exports['TLS: a queue from an unrecognized core throws instead of connecting in clear text'] = {
    brokers: 1,
    control: false,
    async run(world, broker) {
        const child = world.process(
            `const wrap = ({ add, find, remove }) => ({ add: server => add(server), find, remove });
            const unknown = { init: cluster => manager.init(wrap(cluster)), remove() {} };

            process.on('uncaughtException', error => require('node:fs').writeSync(1, error.message) && process.exit(1));
            await new core.ClusteredRedisQueue('Work', { clusterManagers: [unknown], logger: silentLogger, password: 'hunter2', tls: true }).start();`,
            {},
        );
        const [[text]] = await Promise.all([once(child.stdout, 'data'), once(child, 'exit')]);

        world.checkMatch('the error explains why', String(text), /not recognized.*clear text/);
        world.checkNoMatch(
            'AUTH is never sent',
            await broker.call('INFO', 'commandstats'),
            'cmdstat_auth',
        );
        await world.send(await world.queue());
    },
};

exports['TLS: each misconfiguration fails with an error that names the cause'] = {
    brokers: 0,
    control: false,
    env: { IMQ_SEND_INIT_TIMEOUT: '1500' },
    async run(world) {
        const good = await addTlsBroker(world);
        const variants = [
            [true, /the Redis certificate is not signed by a trusted authority/],
            [{ ...good, servername: 'other' }, /not valid for name "other"/],
            [{ ...good, ca: 'junk' }, /tls\.ca/],
            [{ ...good, key: encrypt(good.key, 'secret'), passphrase: 'wrong' }, /tls\.key/],
            [{ ca: good.ca }, /requires a client certificate|ECONNRESET/],
            [undefined, /ECONNRESET|closed|TLS/],
        ];

        await Promise.all(
            variants.map(async ([tls, cause]) => {
                const error = await world
                    .createQueue('Bad', { tls })
                    .send('Work', {})
                    .catch(reason => reason);

                world.checkEqual(`the error for ${cause} has a code`, error.code, 'ERR_NO_BROKER');
                world.checkMatch('the error names the cause', error.message, cause);
            }),
        );
        await world.send(await world.queue({ brokers: [], tls: good }));
    },
};
