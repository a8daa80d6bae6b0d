'use strict';

const { existsSync, mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { dirname, join } = require('node:path');

const { SERVERS } = require('../../../../scripts/other-servers.js');
const { makeCertificates } = require('../../../support/kubernetes/certificates.js');
const { waitFor } = require('../../../../harness/wait.js');
const { modulePath, replicaOf } = require('../../../support/broker.js');
const { LoggedProcess } = require('../../../support/logged-process.js');
const { readSource } = require('../../../support/repository.js');
const { skipIf } = require('../../../support/skip-if.js');
const { exit, fill, ids, message, numbers, testFleet } = require('./fleet.js');

const ANNOUNCERS = ['sidecar', 'module'];
const [, ANNOUNCER_RULES] = /^user announcer on >\S+ (.*)/m.exec(readSource('docs/acl.md'));
const directory = mkdtempSync(join(tmpdir(), 'imqueue-drain-'));

afterAll(() => rmSync(directory, { recursive: true }));

function file(name, content) {
    writeFileSync(join(directory, name), content);
    return join(directory, name);
}

// The certificate is valid for localhost, but not for any IP address.
const { authority, cert, key } = makeCertificates([]);
const SETUPS = {
    password: {
        env: { IMQ_ANNOUNCER_PASSWORD: 'secret' },
        setup: ['CONFIG', 'SET', 'requirepass', 'secret'],
    },
    ACL: {
        config: `--user imq on >secret ${ANNOUNCER_RULES}`.split(' '),
        env: { IMQ_ANNOUNCER_PASSWORD: 'secret', IMQ_ANNOUNCER_USER: 'imq' },
        setup: ['CONFIG', 'SET', 'requirepass', 'another'],
    },
    TLS: {
        config: [
            '--tls-cert-file',
            file('cert', cert),
            '--tls-key-file',
            file('key', key),
            '--tls-auth-clients',
            'no',
        ],
        env: {
            IMQ_ANNOUNCER_TLS: 'yes',
            IMQ_ANNOUNCER_TLS_CA: file('ca', authority),
            IMQ_ANNOUNCER_TLS_NAME: 'localhost',
        },
    },
    signatures: { env: { IMQ_FLEET_KEY_FILE: file('keys', 'the-key-of-this-test-fleet') } },
};

async function expectDrained(fleet, options) {
    Object.assign(fleet.env, options.env);
    const [from, to] = await fleet.brokers(2, options);
    await fill(from, 3000, { key: 'shop:A' });
    await from.call('ZADD', 'shop:A:delayed', Date.now(), message(0));
    await from.call('CONFIG', 'SET', 'maxmemory', '1');
    const result = await fleet.drain(from);

    expect(result).toEqual(exit(0));
    expect(result.log).not.toMatch('WARN');
    expect([await ids(to, 'shop:A'), await to.call('ZCARD', 'shop:A:delayed')]).toEqual([
        numbers(3000),
        1,
    ]);
}

describe('draining a full broker with a custom prefix', () => {
    for (const announcer of ANNOUNCERS) {
        testFleet(
            `the ${announcer} restores staged messages after the drain is killed`,
            async fleet => {
                Object.assign(fleet.env, SETUPS.ACL.env);
                const from = await fleet.broker({ ...SETUPS.ACL, announcer });
                const to = await fleet.broker({
                    config: [...SETUPS.ACL.config, '--maxmemory', '4mb'],
                });
                await from.call('DEBUG', 'POPULATE', 100_000);
                await fill(from, 30_000, { key: 'shop:A', size: 100 });
                await from.call('CONFIG', 'SET', 'maxmemory', '1');
                const drain = fleet.drain(from, '--stopping');
                await waitFor(() => to.call('DBSIZE'), 30_000);
                drain.process.signal('SIGKILL');

                await (from.sidecar ?? from).logged('messages are back in their queues', 60_000);
                expect([
                    ...new Set([...(await ids(to, 'shop:A')), ...(await ids(from, 'shop:A'))]),
                ]).toEqual(numbers(30_000));
            },
        );

        for (const [name, setup] of Object.entries(SETUPS)) {
            testFleet(`loses nothing with the ${announcer} and ${name}`, fleet =>
                expectDrained(fleet, { ...setup, announcer }),
            );
        }
    }

    testFleet("doesn't fall back to plaintext for a target announced without TLS", async fleet => {
        const plain = await fleet.broker();
        Object.assign(fleet.env, SETUPS.TLS.env);
        const from = await fleet.broker(SETUPS.TLS);
        await fill(from, 1);

        expect([await fleet.drain(from), await ids(plain)]).toEqual([
            exit(1, `skipping ${plain.address}`),
            [],
        ]);
    });

    testFleet('prefers signed targets, and warns about unsigned ones', async fleet => {
        const unsigned = await fleet.broker();
        Object.assign(fleet.env, SETUPS.signatures.env);
        const [from, signed] = await fleet.brokers(2, { config: ['--maxmemory', '10mb'] });
        await fill(from, 1);

        expect([await fleet.drain(from, '--signatures', 'warn'), await ids(signed)]).toEqual([
            exit(0, /WARN .*sign/),
            [0],
        ]);
        expect(await fleet.drain(signed)).toEqual(exit(1, /WARN .*sign/));
        expect([await fleet.drain(signed, '--signatures', 'warn'), await ids(unsigned)]).toEqual([
            exit(0),
            [0],
        ]);
    });
});

skipIf(
    !SERVERS.every(({ program }) => existsSync(program)) && 'run scripts/other-servers.js',
    describe,
)('on every supported server', () => {
    for (const { program: server, spec } of [{ spec: 'the installed Redis' }, ...SERVERS]) {
        for (const announcer of ANNOUNCERS) {
            testFleet(`${spec}: a drain loses nothing with the ${announcer}`, fleet =>
                expectDrained(fleet, { ...SETUPS.ACL, announcer, server }),
            );

            testFleet(
                `${spec}: the ${announcer} restores staged keys, and the replica follows`,
                async fleet => {
                    const broker = await fleet.broker({
                        announcer,
                        config: ['--appendonly', 'yes'],
                        server,
                    });
                    const replica = await fleet.broker({
                        announcer: null,
                        config: replicaOf(broker),
                        server,
                    });
                    await replica.logged('Finished with success');
                    await broker.call('SET', 'imqueue-broker:drain', 'killed');
                    await broker.call(
                        'LPUSH',
                        'imqueue-broker:drain:1:imq:A',
                        message(0),
                        message(1),
                    );
                    await broker.call(
                        'LPUSH',
                        'imqueue-broker:drain:2:imq:A',
                        message(2),
                        message(3),
                    );
                    await broker.call('LPUSH', 'imq:A', message(4));
                    await broker.call(
                        'ZADD',
                        'imqueue-broker:drain:3:imq:A:delayed',
                        1,
                        'a',
                        3,
                        'c',
                    );
                    await broker.call('ZADD', 'imq:A:delayed', 2, 'b');
                    await broker.call('DEL', 'imqueue-broker:drain');
                    await broker.call('CLIENT', 'PAUSE', 5500, 'WRITE');

                    await waitFor(async () => (await replica.call('LLEN', 'imq:A')) === 5, 30_000);
                    expect([
                        await ids(replica),
                        await replica.call('ZRANGE', 'imq:A:delayed', 0, -1),
                    ]).toEqual([numbers(5), ['a', 'b', 'c']]);
                },
            );
        }
    }
});

describe.each(['brokers.md', 'drain.md'])('the drain command in %s', page => {
    testFleet('runs as printed, next to the documented sidecar', async fleet => {
        const [sidecar] = /^imq-announcer broadcast .*/m.exec(readSource('docs/brokers.md'));
        const [drain] = /imq-announcer drain (?!.*--dry-run)[^`\n]*/.exec(
            readSource(`docs/${page}`),
        );
        const setup = ['CONFIG', 'SET', 'requirepass', 'secret'];
        const [from, to] = await fleet.brokers(2, { announcer: null, setup });
        const env = {
            ...fleet.env,
            PATH: `${dirname(modulePath('imq-announcer'))}:${process.env.PATH}`,
        };
        const run = (command, { address }) => {
            const line = `cd "$0" && exec ${command.replace('127.0.0.1:6379', address)}`;

            return fleet.keep(new LoggedProcess(['sh', '-c', line, directory], { env }));
        };

        file('password', 'secret\n');
        await Promise.all([from, to].map(broker => run(sidecar, broker).logged('announced at')));
        await fill(from, 10);
        const running = run(drain, from);

        expect({ ...(await running.exited), log: running.log }).toMatchObject(exit(0));
        expect(await ids(to)).toEqual(numbers(10));
    });
});
