'use strict';

const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { RedisProcess } = require('../../support/broker.js');
const { runCli } = require('../../support/cli.js');
const { isAnnounced } = require('../../support/events.js');
const { makeCertificates } = require('../../support/kubernetes/certificates.js');
const { Lan, describeHosts } = require('../../support/lan.js');

const [UNSIGNED, OPEN] = ['unsignedBroker', 'openDefaultUser'];
const [REMOTE, LOOPBACK] = ['10.77.0.2', '127.0.0.1'];
const USER = '--user app on >secret ~* &* +@all'.split(' ');
const CREDENTIALS = { REDIS_USERNAME: 'app', REDIS_PASSWORD: 'secret' };

describeHosts("doctor's security check", () => {
    const directory = mkdtempSync(join(tmpdir(), 'imqueue-security-'));
    const file = (name, text) => (
        writeFileSync(join(directory, name), text),
        join(directory, name)
    );
    const keyFile = file('keys', 'a-key-that-nobody-else-has');
    const certificates = makeCertificates([]);
    const [ca, cert, key] = ['authority', 'cert', 'key'].map(name =>
        file(name, certificates[name]),
    );
    const brokers = [];
    let lan;
    let nextPort = 63_100;

    const withTls = (tlsPort, needsCertificate) => ({
        env: {
            IMQ_REDIS_TLS_CA_FILE: ca,
            IMQ_REDIS_TLS_CERT_FILE: cert,
            IMQ_REDIS_TLS_KEY_FILE: key,
            IMQ_REDIS_TLS_SERVERNAME: 'localhost',
        },
        redis: Object.entries({
            '--tls-auth-clients': needsCertificate,
            '--tls-ca-cert-file': ca,
            '--tls-cert-file': cert,
            '--tls-key-file': key,
            '--tls-port': tlsPort,
        }).flat(),
        tlsPort,
    });

    beforeAll(() => {
        lan = new Lan(2);
    });

    afterAll(async () => {
        await Promise.all(brokers.map(broker => broker.close()));
        await lan?.close();
        rmSync(directory, { recursive: true });
    });

    it.concurrent.each([
        ['an open, unsigned broker', [UNSIGNED, OPEN], { heartbeat: {} }],
        ['a signing broker when doctor has no key', [UNSIGNED, OPEN], { heartbeat: { keyFile } }],
        [
            'a signed fleet',
            [OPEN],
            { env: { IMQ_FLEET_KEY_FILE: keyFile }, heartbeat: { keyFile } },
        ],
        ['signatures turned off', [OPEN], { env: { IMQ_FLEET_SIGNATURES: 'off' }, heartbeat: {} }],
        ['local development', [], { heartbeat: {}, host: LOOPBACK }],
        [
            'unnecessary credentials on loopback',
            [OPEN],
            { env: CREDENTIALS, host: LOOPBACK, redis: USER },
        ],
        [
            'a disabled default user',
            [],
            { env: CREDENTIALS, redis: [...USER, '--user', 'default', 'off'] },
        ],
        [
            'a default user that can only PING',
            [],
            {
                env: CREDENTIALS,
                redis: [...USER, ...'--user default on nopass -@all +ping'.split(' ')],
            },
        ],
        ['protected mode', [], { exit: 1, redis: ['--protected-mode', 'yes'] }],
        ['TLS without a password', [OPEN], withTls('7001', 'no')],
        ['TLS with client certificates', [], withTls('7002', 'yes')],
    ])('reports the expected security problems for %s', async (_, codes, setup) => {
        const { env, exit = 0, heartbeat, host = REMOTE, redis = [], tlsPort } = setup;
        const port = nextPort++;
        const broker = await RedisProcess.start({
            config: ['--protected-mode', 'no', ...redis],
            module: null,
            within: lan.within(2),
        });

        brokers.push(broker);
        if (heartbeat) {
            const options = {
                ...heartbeat,
                destinations: [`10.77.0.255:${port}`],
                host,
                port: broker.port,
            };
            await lan.run(2, 'announce-process.js', options).waitForEvent(isAnnounced);
        }
        const source = heartbeat ? ['--port', port] : [`${host}:${tlsPort ?? broker.port}`];
        const within = lan.within(host === LOOPBACK ? 2 : 1);
        const { code, stdout } = await runCli(['doctor', '--json', ...source], { env, within });

        expect(
            JSON.parse(stdout).findings.filter(it => [UNSIGNED, OPEN].includes(it.code)),
        ).toMatchObject(
            codes.map(it => ({
                code: it,
                fix: expect.stringMatching(/(security|acl)\.md/),
                level: 'warning',
            })),
        );
        expect(code).toBe(exit);
    });
});
