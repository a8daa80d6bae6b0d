'use strict';

const { once } = require('node:events');
const { connect } = require('node:net');
const { pipeline } = require('node:stream');

const { freePort } = require('../../../support/ports.js');
const { monotonicNow, sleep, waitFor } = require('../../../../harness/wait.js');
const { replicaOf } = require('../../../support/broker.js');
const { startFakeTcpServer } = require('../../../support/fake-tcp-server.js');
const { LOOPBACK_BROADCAST, createFixture } = require('./fixture.js');

/** Twice a second, the sidecar checks that Redis is listening on the advertised address. */
const MAX_DETECTION_MS = 1000;

const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/;

describe("a sidecar's health checks", () => {
    const fixture = createFixture();

    it('sends regular heartbeats in the same format as the module', async () => {
        const { redis, sidecar, up } = await fixture.announced(['--interval', '0.2']);

        expect(up.text).toMatch(
            new RegExp(`^imq-broker\t[^\t]+\tup\t127\\.0\\.0\\.1:${redis.port}\t0\\.2\tplain$`),
        );
        expect(up.id).toMatch(UUID);
        const next = await fixture.recorder.up({ id: up.id }, up.at);
        expect(next.at - up.at).toBeGreaterThan(100);
        await sidecar.logged(new RegExp(`announced at 127\\.0\\.0\\.1:${redis.port} as ${up.id}`));
    });

    it('pauses heartbeats while Redis hangs, without sending `down`', async () => {
        const { redis, sidecar, up } = await fixture.announced([
            '--interval',
            '0.2',
            '--redis-timeout',
            '1',
        ]);
        redis.signal('SIGSTOP');
        const { at } = await sidecar.logged(/it has not replied for 1s/);
        expect((await sidecar.get('/readyz')).status).toBe(503);
        await expect(fixture.recorder.up({}, at + 300, 1000)).rejects.toThrow('did not send');

        await fixture.recorder.up({ id: up.id }, redis.signal('SIGCONT'));
        expect(fixture.recorder.datagrams.some(({ type }) => type === 'down')).toBe(false);
    });

    it('announces again once its Redis address points to the new primary', async () => {
        const [first, second] = [await fixture.redis(), await fixture.redis()];
        let primary = first;
        const proxy = fixture.keep(
            await startFakeTcpServer(socket =>
                pipeline(socket, connect(primary.port, '127.0.0.1'), socket, () => {}),
            ),
        );
        await fixture.sidecar(proxy.address);
        await fixture.recorder.up();
        await first.call('REPLICAOF', '127.0.0.1', String(second.port));
        const down = await fixture.recorder.down();
        primary = second;

        expect((await fixture.recorder.up({}, down.at)).id).not.toBe(down.id);
    });

    it('stops sending `up` after Redis crashes', async () => {
        const { redis, up } = await fixture.announced(['--interval', '0.1']);
        redis.signal('SIGKILL');
        const down = await fixture.recorder.down({ id: up.id });
        await sleep(500);
        const later = fixture.recorder.datagrams.filter(
            ({ at, type }) => at > down.at && type === 'up',
        );
        expect(later).toEqual([]);
    });

    it('keeps announcing while a script blocks Redis for a second', async () => {
        const { redis, up } = await fixture.announced(['--interval', '0.5'], {
            config: ['--lua-time-limit', '100', '--busy-reply-threshold', '100'],
        });
        const began = await redis.send(
            'EVAL',
            'local t = redis.call("TIME")[1] + 1' +
                ' while tonumber(redis.call("TIME")[1]) < t do end',
            '0',
        );
        await fixture.recorder.up({ id: up.id }, began + 1200);
        expect(fixture.recorder.datagrams.some(({ type }) => type === 'down')).toBe(false);
    });

    it('keeps announcing when its own connection is killed', async () => {
        const { redis, sidecar, up } = await fixture.announced(['--interval', '0.2']);
        for (let time = 0; time < 5; time += 1) {
            await redis.call('CLIENT', 'KILL', 'TYPE', 'normal', 'SKIPME', 'yes');
            await sleep(60);
        }
        await fixture.recorder.up({ id: up.id }, monotonicNow());
        // Heartbeats continue while it reconnects, so they don't show that it has finished.
        await waitFor(async () => (await sidecar.metric('redis_state{state="ready"}')) === 1);
        expect(fixture.recorder.datagrams.some(({ type }) => type === 'down')).toBe(false);
    });

    it('warns when Redis refuses connections from services', async () => {
        const { redis, sidecar } = await fixture.announced();
        await redis.call('CONFIG', 'SET', 'maxclients', '1');
        const client = connect(redis.port, '127.0.0.1').resume();
        client.on('error', () => {});
        await once(client, 'close');
        await sidecar.logged(
            /WARN Redis is refusing connections from services: if it has no password.*maxclients/,
        );
    });

    it("doesn't log a warning while it waits for Redis to start", async () => {
        const redis = await fixture.redis();
        redis.signal('SIGKILL');
        await redis.exited;
        const sidecar = await fixture.sidecar(redis);
        expect((await sidecar.get('/readyz')).body).toMatch('waiting for it to start');
        const again = await fixture.redis({ port: redis.port });
        await fixture.recorder.up({ address: again.address });
        expect(sidecar.log).not.toMatch('WARN');
    });

    it("doesn't announce Redis while it's loading", async () => {
        const redis = await fixture.redis({ allowed: true });
        await redis.call('DEBUG', 'POPULATE', '300', 'key', '100');
        await redis.call('SAVE');
        redis.signal('SIGKILL');
        await redis.exited;
        // At 10 ms per key, loading takes three seconds.
        const slow = await fixture.redis({
            port: redis.port,
            config: [
                '--dir',
                redis.dir,
                '--key-load-delay',
                '10000',
                '--loading-process-events-interval-bytes',
                '1024',
            ],
            wait: false,
        });
        const sidecar = await fixture.sidecar(redis);
        await sidecar.logged(/it is loading its data/);
        expect(await sidecar.metric('redis_state{state="loading"}')).toBe(1);
        const ready = await slow.logged('Ready to accept connections');
        const up = await fixture.recorder.up();
        expect(up.at).toBeGreaterThan(ready.at - 10);
    });

    it('logs one line per state change', async () => {
        const { redis, sidecar, up } = await fixture.announced(['--interval', '0.2']);
        let last = up;
        for (let time = 0; time < 3; time += 1) {
            await redis.call('REPLICAOF', '127.0.0.1', '1');
            const down = await fixture.recorder.down({ id: last.id }, last.at);
            await redis.call('REPLICAOF', 'NO', 'ONE');
            last = await fixture.recorder.up({ address: up.address }, down.at);
        }
        await waitFor(() => sidecar.lines.length >= 8);
        const lines = sidecar.lines.map(line => /not announced|announced|started/.exec(line)[0]);
        const change = ['not announced', 'announced'];
        expect(lines).toEqual(['started', 'announced', ...change, ...change, ...change]);
    });

    it('announces `down` while Redis listens on a different port', async () => {
        const { redis, sidecar, up } = await fixture.announced(['--interval', '0.5']);
        const other = await freePort();
        const moved = monotonicNow();
        await redis.call('CONFIG', 'SET', 'port', String(other));
        const down = await fixture.recorder.down({ id: up.id }, moved);
        expect(down.at - moved).toBeLessThan(MAX_DETECTION_MS);
        expect((await sidecar.logged(/nothing is listening at/)).text).toMatch(
            new RegExp(
                `WARN .*not announced: nothing is listening at ${up.address}:` +
                    '.*bind and port.*--advertise',
            ),
        );
        expect(await sidecar.get('/readyz')).toEqual({
            status: 503,
            body: expect.stringMatching(
                /^not announcing: nothing is listening at 127\.0\.0\.1:\d+:/,
            ),
        });
        expect(await sidecar.metric('announcing')).toBe(0);

        await redis.call('CONFIG', 'SET', 'port', String(redis.port));
        const again = await fixture.recorder.up({ address: up.address }, down.at);
        expect(again.id).toBe(up.id);
        expect(sidecar.lines.filter(line => /nothing is listening/.test(line)).length).toBe(1);
    });

    it("doesn't check an advertised address that belongs to another host", async () => {
        const redis = await fixture.redis();
        const sidecar = await fixture.sidecar(redis, ['--advertise', '192.0.2.1:1']);
        await fixture.recorder.up({ address: '192.0.2.1:1' });
        expect(sidecar.lines.filter(line => /WARN|ERROR/.test(line))).toEqual([]);
    });

    it('announces a replica with --replicas', async () => {
        const master = await fixture.redis();
        await fixture.announced(['--replicas'], { config: replicaOf(master) });
    });

    it("keeps the broker's ID across its own restarts, without sending `down`", async () => {
        let { redis, sidecar, up } = await fixture.announced(['--interval', '60']);
        for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP', 'SIGQUIT']) {
            const at = sidecar.signal(signal);
            expect(await sidecar.exited).toMatchObject({ code: 0, signal: null });
            sidecar = await fixture.sidecar(redis, ['--interval', '60']);
            await fixture.recorder.up({ id: up.id }, at);
        }
        expect(fixture.recorder.datagrams.some(({ type }) => type === 'down')).toBe(false);

        sidecar.signal('SIGTERM');
        await fixture.recorder.down({ id: up.id }, redis.signal('SIGKILL'));
    });

    it('ignores SIGHUP under nohup', async () => {
        const redis = await fixture.redis();
        const args = ['--interval', '0.2'];
        const sidecar = await fixture.sidecar(redis, args, { within: ['nohup'] });
        const up = await fixture.recorder.up();
        const asked = sidecar.signal('SIGHUP');
        await fixture.recorder.up({ id: up.id }, asked + 500);
    });

    it('reads its settings from the environment', async () => {
        const redis = await fixture.redis();
        await fixture.sidecar(redis, [], {
            env: {
                REDIS_BROADCAST_NAME: 'orders',
                REDIS_BROADCAST_INTERVAL: '3',
                REDIS_BROADCAST_TLS: 'yes',
            },
        });
        const up = await fixture.recorder.up();
        expect(up).toMatchObject({ name: 'orders', interval: '3', transport: 'tls' });
    });

    it('sends unicasts to the port in REDIS_BROADCAST_PORT', async () => {
        const redis = await fixture.redis();
        const env = {
            REDIS_BROADCAST_PORT: String(fixture.port),
            IMQ_ANNOUNCER_TO: LOOPBACK_BROADCAST,
        };
        await fixture.sidecar(redis, [], { env }, ['unicast']);
        await fixture.recorder.up();
    });
});
