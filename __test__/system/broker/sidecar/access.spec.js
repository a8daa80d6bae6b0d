'use strict';

const { execFileSync } = require('node:child_process');
const { mkdtempSync, readFileSync, rmSync, writeFileSync } = require('node:fs');
const { open } = require('node:fs/promises');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { modulePath } = require('../../../support/broker.js');
const { LoggedProcess } = require('../../../support/logged-process.js');
const { freePort } = require('../../../support/ports.js');
const { noNamespaces, skipIf } = require('../../../support/skip-if.js');
const { makeCertificates } = require('../../../support/kubernetes/certificates.js');
const { sleep, waitFor } = require('../../../../harness/wait.js');
const { createFixture } = require('./fixture.js');

describe("a sidecar's connection to Redis", () => {
    const fixture = createFixture();
    let directory;

    beforeAll(() => {
        directory = mkdtempSync(join(tmpdir(), 'imqueue-sidecar-'));
    });

    afterAll(() => rmSync(directory, { recursive: true }));

    const file = (name, content) => {
        const path = join(directory, name);
        writeFileSync(path, content);
        return path;
    };

    const protectedRedis = async () => {
        const redis = await fixture.redis();
        await redis.call('CONFIG', 'SET', 'requirepass', 'secret word');
        return redis;
    };

    const waitForUp = redis => fixture.recorder.up({ address: redis.address });

    it('takes the password from the environment or a URL', async () => {
        const redis = await protectedRedis();
        const first = await fixture.sidecar(redis, [], {
            env: { IMQ_ANNOUNCER_PASSWORD: 'secret word' },
        });
        const up = await waitForUp(redis);
        first.signal('SIGTERM');
        await first.exited;

        await fixture.sidecar(`redis://:secret%20word@${redis.address}`);
        await fixture.recorder.up({ address: up.address }, up.at);
    });

    it('reloads the password file when it changes', async () => {
        const redis = await protectedRedis();
        const path = file('password', 'old word\n');
        const sidecar = await fixture.sidecar(redis, ['--password-file', path]);
        await sidecar.logged(/ERROR .* not announced: it replied: WRONGPASS/);
        expect(await sidecar.metric('announcing')).toBe(0);

        file('password', '\ufeffsecret word \r\n');
        await waitForUp(redis);
        expect(sidecar.lines.join('\n')).not.toMatch(/(secret|old) word/);
    });

    it.each([
        ['process substitution', `exec "$@" --password-file <(echo 'secret word')`],
        ['a FIFO', `echo 'secret word' >"$FIFO" & exec "$@" --password-file "$FIFO"`],
    ])('keeps the password from %s for later connections', async (name, script) => {
        const redis = await protectedRedis();
        const FIFO = join(directory, name);

        execFileSync('mkfifo', [FIFO]);
        const within = ['bash', '-c', script, 'bash'];
        const sidecar = await fixture.sidecar(redis, [], { env: { FIFO }, within });
        const clients = async () => (await redis.call('CLIENT', 'LIST')).match(/cmd=\w+/g);

        await waitForUp(redis);
        expect(await redis.call('CLIENT', 'KILL', 'TYPE', 'normal')).toBeGreaterThan(0);
        await waitFor(async () => (await clients()).some(last => !/client|auth|NULL/.test(last)));
        expect(sidecar.lines.join('\n')).not.toContain('WRONGPASS');
        sidecar.signal('SIGTERM');
        expect(await sidecar.exited).toMatchObject({ code: 0 });
    });

    skipIf(noNamespaces('PID'), it).each(['unicast --to 127.0.0.1', 'drain'])(
        '`%s` stops on SIGTERM while it waits for a password, even as PID 1',
        async command => {
            const fifo = join(directory, command);
            const args = [...command.split(' '), '--password-file', fifo];

            execFileSync('mkfifo', [fifo]);
            const parent = fixture.keep(
                new LoggedProcess([modulePath('imq-announcer'), ...args], {
                    within: ['unshare', '--pid', '--kill-child'],
                }),
            );
            // This resolves once the other end is open.
            const writer = await open(fifo, 'w');
            const child = readFileSync(`/proc/${parent.pid}/task/${parent.pid}/children`, 'utf8');

            process.kill(parseInt(child), 'SIGTERM');
            await parent.logged('stopped by a signal').finally(() => writer.close());
            expect(await parent.exited).toMatchObject({ code: 2 });
        },
    );

    it.each([
        ['CRLF', 'secret word\r\n'],
        ['UTF-16', Buffer.from('\ufeffsecret word', 'utf16le')],
    ])('points out a hidden character in a password from a file with %s', async (_, contents) => {
        const script = 'IMQ_ANNOUNCER_PASSWORD=$(cat "$0") exec "$@"';
        const within = ['bash', '-c', script, file('password', contents)];
        const sidecar = await fixture.sidecar(await protectedRedis(), [], { within });

        expect((await sidecar.logged(/not announced/)).text).toMatch(
            /WRONGPASS.*The password has a hidden character/,
        );
    });

    it("logs Redis's error if the password is missing", async () => {
        const redis = await protectedRedis();
        const sidecar = await fixture.sidecar(redis);
        expect((await sidecar.logged(/not announced/)).text).toMatch(
            /ERROR Redis at 127\.0\.0\.1:\d+: not announced: it replied: NOAUTH/,
        );
    });

    const asUser = async (...rules) => {
        const redis = await fixture.redis();
        await redis.call(
            'ACL',
            'SETUSER',
            'probe',
            'on',
            '>secret',
            'resetkeys',
            '-@all',
            ...rules,
        );
        const args = ['--user', 'probe', '--password', 'secret', '--interval', '0.2'];
        const sidecar = await fixture.sidecar(redis, args);
        return { redis, sidecar };
    };

    it.each(['+info', '+role'])('detects a replica with only +ping and %s', async permission => {
        const { redis } = await asUser('+ping', permission);
        const up = await waitForUp(redis);
        const master = await fixture.redis();
        await redis.call('REPLICAOF', '127.0.0.1', String(master.port));
        await fixture.recorder.down({ id: up.id });
    });

    it('works with only +ping, but warns', async () => {
        const { redis, sidecar } = await asUser('+ping');
        const up = await waitForUp(redis);
        await sidecar.logged(/WARN Redis allows neither ROLE nor INFO/);
        await fixture.recorder.down({ id: up.id }, redis.signal('SIGKILL'));
    });

    it('logs which permission is missing', async () => {
        const { sidecar } = await asUser('+info');
        await sidecar.logged(/ERROR .*NOPERM .*ping/);
    });

    it('works with INFO and ROLE disabled, but warns', async () => {
        const config = ['--rename-command', 'INFO', '', '--rename-command', 'ROLE', ''];
        const { sidecar } = await fixture.announced([], { config });
        await sidecar.logged(/WARN Redis allows neither ROLE nor INFO/);
    });

    it('connects over a Unix socket', async () => {
        const redis = await fixture.redis();
        const socket = `unix://${join(redis.dir, 'redis.sock')}`;
        await fixture.sidecar(socket, ['--advertise', redis.address]);
        const up = await waitForUp(redis);
        expect(up.transport).toBe('plain');

        const killed = redis.signal('SIGKILL');
        const down = await fixture.recorder.down({ id: up.id });
        expect(down.at - killed).toBeLessThan(250);
    });

    describe('with TLS', () => {
        let server;
        let client;
        let paths;
        let redis;

        beforeAll(() => {
            [server, client] = [makeCertificates(['127.0.0.1']), makeCertificates(['127.0.0.1'])];
            paths = {
                ca: file('ca.crt', server.authority),
                certificate: file('server.crt', server.cert),
                key: file('server.key', server.key),
                clientCa: file('client-ca.crt', client.authority),
                clientCertificate: file('client.crt', client.cert),
                clientKey: file('client.key', client.key),
            };
        });

        const secureRedis = async () => {
            const tlsPort = await freePort();
            redis = await fixture.redis({
                port: 0,
                config: [
                    '--tls-port',
                    String(tlsPort),
                    '--tls-cert-file',
                    paths.certificate,
                    '--tls-key-file',
                    paths.key,
                    '--tls-ca-cert-file',
                    paths.clientCa,
                ],
            });
            return `rediss://127.0.0.1:${tlsPort}`;
        };

        const asClient = () => [
            '--tls-cert',
            paths.clientCertificate,
            '--tls-key',
            paths.clientKey,
        ];

        it('presents its client certificate and announces `tls`', async () => {
            const url = await secureRedis();
            const sidecar = await fixture.sidecar(url, ['--tls-ca', paths.ca, ...asClient()]);
            const up = await fixture.recorder.up();
            expect(up).toMatchObject({
                address: url.replace('rediss://', ''),
                transport: 'tls',
            });
            expect(await sidecar.metric('announcing')).toBe(1);
        });

        it("doesn't spam the Redis log with its port checks", async () => {
            const url = await secureRedis();
            await fixture.sidecar(url, ['--tls-ca', paths.ca, ...asClient()]);
            await fixture.recorder.up();
            const before = redis.lines.length;
            await sleep(2000);
            expect(redis.lines.slice(before)).toEqual([]);
        });

        it('announces `down` immediately when Redis crashes', async () => {
            const url = await secureRedis();
            await fixture.sidecar(url, ['--tls-ca', paths.ca, ...asClient()]);
            const up = await fixture.recorder.up();
            const killed = redis.signal('SIGKILL');
            const down = await fixture.recorder.down({ id: up.id });
            expect(down.at - killed).toBeLessThan(250);
        });

        it('logs the cause if the client certificate is missing', async () => {
            const url = await secureRedis();
            const sidecar = await fixture.sidecar(url, ['--tls-ca', paths.ca]);
            await sidecar.logged(/not announced: it cannot be reached: .*certificate/i);
        });

        it('logs a hint if only one side uses TLS', async () => {
            const url = await secureRedis();
            const plain = await fixture.sidecar(url.replace('rediss', 'redis'));
            await plain.logged(/not announced: it cannot be reached: .*rediss:\/\/ or --tls/);

            const silent = await fixture.redis();
            const secure = await fixture.sidecar(`rediss://127.0.0.1:${silent.port}`);
            await secure.logged(/not announced: it cannot be reached: .*does this Redis use TLS/);
        });

        it('rejects a certificate from an untrusted CA', async () => {
            const url = await secureRedis();
            const args = ['--tls-ca', paths.clientCa, ...asClient()];
            const sidecar = await fixture.sidecar(url, args);
            await sidecar.logged(
                /not announced: it cannot be reached: the Redis certificate is not signed by a trusted authority/,
            );
        });

        it('accepts a certificate that matches --tls-name', async () => {
            const url = await secureRedis();
            const args = ['--tls-ca', paths.ca, '--tls-name', 'localhost', ...asClient()];
            await fixture.sidecar(url, args);
            await fixture.recorder.up();
        });
    });
});
