'use strict';

const { connect } = require('node:net');

const { version } = require('../../../../package.json');
const { waitFor } = require('../../../../harness/wait.js');
const { Sidecar } = require('../../../support/sidecar.js');
const { LOOPBACK_BROADCAST, createFixture } = require('./fixture.js');

/**
 * More than the 64 connections the sidecar handles concurrently, but fewer than the 128 the kernel
 * queues for it. Any beyond that would be dropped and retried a second later.
 */
const SLOW_CLIENTS = 100;

describe("a sidecar's HTTP server", () => {
    const fixture = createFixture();

    it('reports liveness, readiness and metrics', async () => {
        const { redis, sidecar } = await fixture.announced(['--interval', '0.1']);

        expect(await sidecar.get('/healthz')).toEqual({ status: 200, body: 'alive\n' });
        expect(await sidecar.get('/readyz')).toEqual({
            status: 200,
            body: `announcing ${redis.address}\n`,
        });
        const sent = 'announcements_sent_total';
        const before = await sidecar.metric(sent);
        expect(before).toBeGreaterThan(0);
        expect(await sidecar.metric('announcing')).toBe(1);
        expect(await sidecar.metric(`info{version="${version}",command="unicast"}`)).toBe(1);

        redis.signal('SIGKILL');
        const down = await fixture.recorder.down();
        expect(await sidecar.get('/healthz')).toMatchObject({ status: 200 });
        // The status changes after `down` is sent.
        await waitFor(async () => (await sidecar.get('/readyz')).status === 503);
        await waitFor(async () => (await sidecar.metric('announcing')) === 0);

        // Counters aren't reset when Redis restarts.
        await redis.exited;
        await fixture.redis({ port: redis.port });
        await fixture.recorder.up({}, down.at);
        await waitFor(async () => (await sidecar.metric(sent)) > before + 3);
    });

    it('counts announcements that fail to send', async () => {
        const redis = await fixture.redis();
        const unknown = [
            'unicast',
            '--to',
            `nowhere.invalid,${LOOPBACK_BROADCAST}:${fixture.port}`,
        ];
        const sidecar = await fixture.sidecar(redis, ['--interval', '0.1'], {}, unknown);
        await sidecar.logged(/WARN announcing to nowhere\.invalid:63000 failed/);
        const failures = 'announcements_send_failures_total';
        expect(await sidecar.metric(failures)).toBeGreaterThan(0);
        await fixture.recorder.up();
    });

    it("isn't ready while it can't reach any service", async () => {
        const redis = await fixture.redis();
        const sidecar = await fixture.sidecar(redis, ['--interval', '0.1'], {}, [
            'unicast',
            '--to',
            'nowhere.invalid',
        ]);
        await sidecar.logged(/WARN announcing to nowhere\.invalid:63000 failed/);
        await waitFor(async () => (await sidecar.get('/readyz')).status === 503);
        expect(await sidecar.get('/readyz')).toMatchObject({
            body: expect.stringMatching(/^not announcing: nowhere\.invalid:63000: /),
        });
    });

    it('rejects unknown paths and POST requests', async () => {
        const sidecar = await fixture.sidecar('127.0.0.1:1');
        expect(await sidecar.get('/')).toMatchObject({ status: 404 });
        expect(await sidecar.get('/metrics/x')).toMatchObject({ status: 404 });
        const [answer] = await raw(
            sidecar,
            'POST /healthz HTTP/1.1\r\nhost: x\r\ncontent-length: 1000000\r\n\r\n',
        );
        expect(answer).toMatch(/^HTTP\/1\.1 405 /);
    });

    it('rejects malformed and oversized requests', async () => {
        const sidecar = await fixture.sidecar('127.0.0.1:1');
        const [garbage] = await raw(sidecar, '\0\x01\x02 garbage\r\n\r\n');
        expect(garbage).toMatch(/^(HTTP\/1\.1 400 .*|)$/s);
        const [long] = await raw(sidecar, `GET /healthz HTTP/1.1\r\nx: ${'y'.repeat(100_000)}`);
        expect(long).toMatch(/^(HTTP\/1\.1 4\d\d .*|)$/s);
        expect(await sidecar.get('/healthz')).toMatchObject({ status: 200 });
    });

    it('closes slow connections, and serves others in the meantime', async () => {
        const { sidecar } = await fixture.announced(['--interval', '0.1']);
        const slow = Array.from({ length: SLOW_CLIENTS }, () => raw(sidecar, 'GET /healthz HTT'));
        const began = performance.now();
        expect(await sidecar.get('/healthz')).toMatchObject({ status: 200 });
        expect(performance.now() - began).toBeLessThan(1000);
        const results = await Promise.all(slow);
        results.forEach(([, after]) => expect(after).toBeLessThan(7000));
    });

    it("doesn't hold up heartbeats when flooded with requests", async () => {
        const { sidecar, up } = await fixture.announced(['--interval', '0.1']);
        const slow = Array.from({ length: 300 }, () => raw(sidecar, 'GET /metrics HTTP/1.1\r\n'));
        let last = up;
        for (let round = 0; round < 10; round += 1) {
            last = await fixture.recorder.up({ id: up.id }, last.at, 1000);
        }
        await sidecar.close();
        await Promise.all(slow);
    });

    it('exits with an error if the port is in use', async () => {
        const first = await fixture.sidecar('127.0.0.1:1');
        const args = ['--health-port', `127.0.0.1:${first.healthPort}`];
        const second = new Sidecar(0, ['broadcast', ...args]);
        expect(await second.exited).toMatchObject({ code: 2 });
        expect(second.lines).toEqual([
            expect.stringMatching(
                /ERROR --health-port: cannot listen on 127\.0\.0\.1:\d+: Address already in use/,
            ),
        ]);
    });
});

/** Sends raw bytes. Resolves with the response and the milliseconds until the socket closed. */
async function raw({ healthPort }, bytes) {
    const socket = connect(healthPort, '127.0.0.1');
    const began = performance.now();
    let answer = '';
    socket.on('error', () => {});
    socket.setEncoding('utf8').on('data', chunk => {
        answer += chunk;
    });
    socket.write(bytes);
    await new Promise(resolve => {
        socket.once('close', resolve);
    });
    return [answer, performance.now() - began];
}
