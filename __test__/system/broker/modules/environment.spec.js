'use strict';

const { execFileSync } = require('node:child_process');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { freePort } = require('../../../support/ports.js');
const { makeCertificates } = require('../../../support/kubernetes/certificates.js');
const { monotonicNow, sleep, waitFor } = require('../../../../harness/wait.js');
const { createFixture } = require('../fixture.js');
const { describeModules } = require('../servers.js');

describeModules('a module in an unusual Redis setup', () => {
    const fixture = createFixture();
    let broker;
    let directory;

    beforeEach(() => {
        directory = mkdtempSync(join(tmpdir(), 'imqueue-broker-files-'));
    });

    afterEach(() => rmSync(directory, { recursive: true }));

    async function start(options) {
        broker = await fixture.redis(options);
    }

    const plain = () => ({ address: broker.address, transport: 'plain' });

    async function expectNothing() {
        // Give an unexpected announcement time to arrive.
        await sleep(400);
        expect(fixture.recorder.datagrams).toEqual([]);
    }

    it("works without netlink, which Debian's systemd unit forbids", async () => {
        const sandbox = join(directory, 'sandbox');
        execFileSync('cc', ['-o', sandbox, join(__dirname, '../../../support/fixtures/sandbox.c')]);
        await start({ within: [sandbox] });
        await fixture.recorder.up(plain());
        await broker.send('SHUTDOWN', 'NOSAVE');
        await fixture.recorder.down();
    });

    it("doesn't announce Redis if CONFIG is disabled", async () => {
        await start({ config: ['--rename-command', 'CONFIG', ''] });
        await broker.logged('CONFIG GET shows no port to announce');
        await expectNothing();
    });

    it("doesn't announce a loopback-only Redis to other hosts", async () => {
        await start({
            config: ['--bind', '127.0.0.1', '--protected-mode', 'no'],
            env: { SELECTED_INTERFACES: '' },
        });
        await broker.logged('not announced: no');
        await expectNothing();
    });

    it('blocks signals on its own threads', async () => {
        await start();
        await fixture.recorder.up(plain());
        const names = ['imq-udp', 'imq-watch'];
        // Threads aren't named until they start running.
        await waitFor(() => names.every(name => broker.threads.includes(name)));
        const masks = broker.signalMasks;
        // SIGHUP, SIGINT, SIGUSR1, SIGUSR2, SIGALRM and SIGTERM.
        const blocked = [1, 2, 10, 12, 14, 15].reduce(
            (mask, it) => mask | (1n << BigInt(it - 1)),
            0n,
        );
        for (const name of names) {
            expect(masks[name] & blocked).toBe(blocked);
        }
    });

    it('keeps announcing when Redis runs out of file descriptors', async () => {
        await start({ env: { REDIS_BROADCAST_INTERVAL: '0.2' } });
        await fixture.recorder.up(plain());
        // Connect now, while Redis can still accept a connection.
        await broker.call('PING');
        // The module lists its addresses every 250 ms, which fails without a free descriptor.
        execFileSync('prlimit', ['--pid', String(broker.pid), '--nofile=3:']);
        await sleep(800);
        await broker.call('CONFIG', 'SET', 'timeout', '0');
        await fixture.recorder.up(plain(), monotonicNow());
        expect(fixture.recorder.datagrams.every(({ type }) => type === 'up')).toBe(true);
    });

    describe('with TLS', () => {
        let files;
        let tlsPort;

        beforeEach(async () => {
            tlsPort = await freePort();
            const { cert, key } = makeCertificates([]);
            files = ['key', 'crt'].map(name => join(directory, `redis.${name}`));
            writeFileSync(files[0], key);
            writeFileSync(files[1], cert);
        });

        const tls = () => ({ address: `127.0.0.1:${tlsPort}`, transport: 'tls' });

        function startWithTls(options) {
            return start({
                ...options,
                config: [
                    '--tls-port',
                    String(tlsPort),
                    '--tls-auth-clients',
                    'no',
                    '--tls-key-file',
                    files[0],
                    '--tls-cert-file',
                    files[1],
                ],
            });
        }

        it("announces the TLS port if there's no plain one", async () => {
            await startWithTls({ port: 0 });
            const { text } = await fixture.recorder.up(tls());
            expect(text).toMatch(/\t1\ttls$/);
            await broker.send('SHUTDOWN', 'NOSAVE');
            await fixture.recorder.down({ address: tls().address });
        });

        it('prefers the plain port if Redis has both', async () => {
            await startWithTls();
            await fixture.recorder.up(plain());
            expect(fixture.recorder.datagrams.every(({ transport }) => transport === 'plain')).toBe(
                true,
            );
        });

        it('announces the TLS port on request, and `down` once that port closes', async () => {
            await startWithTls({ env: { REDIS_BROADCAST_TLS: 'yes' } });
            await fixture.recorder.up(tls());
            const since = monotonicNow();
            await broker.call('CONFIG', 'SET', 'tls-port', '0');
            await broker.logged('CONFIG GET shows no port to announce');
            await fixture.recorder.down({ address: tls().address }, since);
        });

        it("announces nothing with `tls no` if there's no plain port", async () => {
            await startWithTls({ args: ['tls', 'no'], port: 0 });
            await broker.logged('CONFIG GET shows no port to announce');
            await expectNothing();
        });
    });
});
