'use strict';

// The `tls` option from core 3.5, which we support on every version of core.

const { createPrivateKey } = require('node:crypto');
const { once } = require('node:events');
const { mkdtempSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { freePort } = require('../../../helpers/ports.js');
const { startFakeTcpServer } = require('../../../helpers/fake-tcp-server.js');
const { makeCertificates } = require('../../../helpers/kubernetes/certificates.js');

/** Announces a broker that wants a client certificate. Returns the options that work. */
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

exports['TLS: good options carry messages and events'] = {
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

for (const [has, other] of [
    ['TLSv1.2', 'TLSv1.3'],
    ['TLSv1.3', 'TLSv1.2'],
]) {
    exports[`TLS: minVersion and maxVersion hold against a broker with ${has}`] = {
        brokers: 0,
        control: false,
        env: { IMQ_SEND_INIT_TIMEOUT: '1500' },
        async run(world) {
            const good = await addTlsBroker(world, ['--tls-protocols', has]);
            const only = version => ({ ...good, maxVersion: version, minVersion: version });
            const error = await world
                .createQueue('Bad', { tls: only(other) })
                .send('Work', {})
                .catch(reason => reason);

            world.check(`the cause, not ${error}`, /allowed TLS versions/.test(error.message));
            await world.send(await world.queue({ brokers: [], tls: only(has) }));
        },
    };
}

// Core alone has no TLS up to 3.4, so the control shows the password.
exports['TLS: no option lets the password out in clear text'] = {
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
                world.check('it throws', false);
            } catch (error) {
                world.check(
                    `the option is named: ${error}`,
                    error.message.includes(`"tls.${Object.keys(tls)}"`),
                );
            }
        }
        world
            .createQueue('Work', { password, tls: { minVersion: 'TLSv1.3' } })
            .start()
            .catch(() => {});
        await world.expect('a connection', () => greetings.length > 0);
        world.check('no password', !greetings.some(greeting => greeting.includes(password)));
        world.receive(world.message());
    },
};

exports['TLS: a core that is not recognised gets no broker for a queue with TLS'] = {
    brokers: 1,
    control: false,
    async run(world, broker) {
        const child = world.process(
            `const wrap = ({ add, find, remove }) => ({ add: server => add(server), find, remove });
            const unknown = { init: cluster => manager.init(wrap(cluster)), remove() {} };

            process.on('uncaughtException', error => require('node:fs').writeSync(1, error.message) && process.exit(1));
            await new core.ClusteredRedisQueue('Work', { clusterManagers: [unknown], logger: SILENT, password: 'hunter2', tls: true }).start();`,
            {},
        );
        const [[text]] = await Promise.all([once(child.stdout, 'data'), once(child, 'exit')]);

        world.check(`the reason: ${text}`, /not recognized.*clear text/.test(text));
        world.check(
            'no login',
            !(await broker.call('INFO', 'commandstats')).includes('cmdstat_auth'),
        );
        await world.send(await world.queue());
    },
};

exports['TLS: each bad option is named'] = {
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

                world.check(
                    `${cause}, not ${error}`,
                    error.code === 'ERR_NO_BROKER' && cause.test(error.message),
                );
            }),
        );
        await world.send(await world.queue({ brokers: [], tls: good }));
    },
};
