'use strict';

// The option `tls` of core 3.5. We honour it on every core.

const { createPrivateKey } = require('node:crypto');
const { mkdtempSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { freeTcpPort } = require('../../../../testing/ports.js');
const { makeCertificates } = require('../../../workload/kubernetes/certificates.js');

/** Announces a broker that wants a client certificate. Returns the options that work. */
async function addTlsBroker(world) {
    const { authority: ca, cert, key } = makeCertificates(['127.0.0.1']);
    const [directory, port] = [mkdtempSync(join(tmpdir(), 'tls-')), await freeTcpPort()];
    const files = Object.entries({ 'ca-cert': ca, cert, key }).flatMap(([name, text]) => {
        writeFileSync(join(directory, name), text);
        return [`--tls-${name}-file`, join(directory, name)];
    });

    await world.fleet.add({ announce: false, args: ['--tls-port', String(port), ...files] });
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

exports['TLS: each bad option is named'] = {
    brokers: 0,
    control: false,
    env: { IMQ_SEND_INIT_TIMEOUT: '1500' },
    async run(world) {
        const good = await addTlsBroker(world);
        const variants = [
            [true, /certificate: UnknownIssuer/],
            [{ ...good, servername: 'other' }, /not valid for name "other"/],
            [{ ...good, ca: 'junk' }, /tls\.ca/],
            [{ ...good, key: encrypt(good.key, 'secret'), passphrase: 'wrong' }, /tls\.key/],
            [{ ca: good.ca }, /CertificateRequired|ECONNRESET/],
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
