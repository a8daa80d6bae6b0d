'use strict';

const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { monotonicNow, sleep } = require('../../../../harness/wait.js');
const { modulePath, replicaOf } = require('../../../support/broker.js');
const { freePort } = require('../../../support/ports.js');
const { sign } = require('../../../support/signature.js');
const { MAX_DOWN_DELAY_MS, createFixture } = require('../fixture.js');
const { describeServers } = require('../servers.js');

/** The module checks Redis every 200 ms, and its own addresses every 250 ms. */
const MAX_DETECTION_MS = 1000;

const OUR_THREADS = ['imq-udp', 'imq-watch'];

describeServers('the promoter module', server => {
    const fixture = createFixture({ server });

    it('appears in MODULE LIST and adds no commands', async () => {
        const broker = await fixture.redis({ allowed: true });
        const modules = await broker.call('MODULE', 'LIST');
        const commands = await broker.call('COMMAND', 'COUNT');
        await broker.call('MODULE', 'UNLOAD', 'promoter');

        expect(modules.map(([, name]) => name)).toContain('promoter');
        expect(await broker.call('COMMAND', 'COUNT')).toBe(commands);
    });

    it('sends `up` and `down` in the documented format', async () => {
        const broker = await fixture.redis({ env: { REDIS_BROADCAST_INTERVAL: '0.2' } });
        const { id, text } = await fixture.recorder.up();
        expect(id).toMatch(/^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/);
        expect(text).toBe(`imq-broker\t${id}\tup\t127.0.0.1:${broker.port}\t0.2\tplain`);

        await broker.send('SHUTDOWN', 'NOSAVE');
        const down = await fixture.recorder.down();
        expect(down.text).toBe(`imq-broker\t${id}\tdown\t127.0.0.1:${broker.port}`);
    });

    it('prefers arguments over environment variables, and logs invalid settings', async () => {
        const broker = await fixture.redis({
            args: ['interval', '0.3', 'name', 'mine', 'colour', 'red'],
            env: { REDIS_BROADCAST_INTERVAL: '7', REDIS_BROADCAST_TLS: 'perhaps' },
        });
        const up = await fixture.recorder.up({ address: broker.address });
        expect(up).toMatchObject({ interval: '0.3', name: 'mine' });
        await broker.logged('argument 5 is ignored');
        await broker.logged('REDIS_BROADCAST_TLS: expected yes or no');
    });

    it('waits for the key file to appear, then signs its heartbeats', async () => {
        const directory = mkdtempSync(join(tmpdir(), 'imqueue-keys-'));
        fixture.keep({ close: () => rmSync(directory, { recursive: true }) });
        const keyFile = join(directory, 'keys');
        const broker = await fixture.redis({ args: ['key-file', keyFile] });
        await broker.logged('not announced: the key file: No such file');
        expect(fixture.recorder.datagrams).toEqual([]);

        writeFileSync(keyFile, 'the-key-of-this-fleet');
        const { text } = await fixture.recorder.up();
        const [, unsigned, time] = /^(.*\tplain)\t[0-9a-f]{4}:(\d+):/.exec(text);
        expect(text).toBe(sign(unsigned, 'the-key-of-this-fleet', time));
    });

    it("doesn't announce Redis until its data has loaded", async () => {
        const first = await fixture.redis({ allowed: true, module: null });
        await first.call('DEBUG', 'POPULATE', '200000', 'key', '100');
        await first.call('SAVE');
        await first.send('SHUTDOWN', 'NOSAVE');
        await first.exited;
        const broker = await fixture.redis({ dir: first.dir, wait: false });
        await broker.logged('RDB memory usage');
        // CONFIG SET notifies modules even while Redis is loading. Redis 6.2 rejects it instead.
        await broker.call('CONFIG', 'SET', 'timeout', '0').catch(() => {});
        const { at: upAt } = await fixture.recorder.up({ address: broker.address });

        // Use Redis's own timestamp (in whole ms), since we may read the line much later.
        const { text } = await broker.logged('Ready to accept connections');
        const ready = monotonicNow() - Date.now() + Date.parse(/ (.+?) \*/.exec(text)[1]);
        expect(upAt).toBeGreaterThan(ready - 2);
        expect(upAt).toBeLessThan(ready + MAX_DETECTION_MS);
    });

    it('announces within 500 ms, even if Redis writes an AOF during startup', async () => {
        // With `--hz 1`, Redis only calls modules once a second, and when it becomes ready.
        const broker = await fixture.redis({ config: ['--appendonly', 'yes', '--hz', '1'] });
        const { at: ready } = await broker.logged('Ready to accept connections');
        const { at: upAt } = await fixture.recorder.up({ address: broker.address });
        expect(upAt - ready).toBeLessThan(500);
    });

    it('announces the new address when the port changes', async () => {
        const broker = await fixture.redis({ env: { REDIS_BROADCAST_INTERVAL: '600' } });
        await fixture.recorder.up({ address: broker.address });
        const other = await freePort();
        const since = monotonicNow();
        await broker.call('CONFIG', 'SET', 'port', String(other));

        const down = await fixture.recorder.down({ address: broker.address });
        const up = await fixture.recorder.up({ address: `127.0.0.1:${other}` });
        expect(up.at - since).toBeLessThan(MAX_DETECTION_MS);
        expect(down.at).toBeLessThan(up.at);
    });

    it('starts and stops announcing when `bind` changes', async () => {
        const broker = await fixture.redis({ config: ['--bind', '::1'] });
        await broker.logged('not announced: nothing is listening at');
        await broker.call('CONFIG', 'SET', 'bind', '127.0.0.1');

        const { at: upAt } = await fixture.recorder.up({ address: broker.address });
        await broker.call('CONFIG', 'SET', 'bind', '::1');
        await fixture.recorder.down({ address: broker.address }, upAt);
    });

    it.each([
        ['SHUTDOWN', broker => broker.send('SHUTDOWN', 'NOSAVE')],
        ['SIGTERM', broker => broker.signal('SIGTERM')],
        ['SIGINT', broker => broker.signal('SIGINT')],
    ])('announces `down` immediately on %s, even with a long interval', async (_, stop) => {
        const broker = await fixture.redis({ env: { REDIS_BROADCAST_INTERVAL: '600' } });
        const { id } = await fixture.recorder.up({ address: broker.address });
        const since = await stop(broker);

        const { code } = await broker.exited;
        const down = await fixture.recorder.down({ address: broker.address, id });
        expect(code).toBe(0);
        expect(down.at - since).toBeLessThan(MAX_DOWN_DELAY_MS);
        expect(fixture.recorder.datagrams.slice(1).map(({ type }) => type)).toEqual([
            'down',
            'down',
            'down',
        ]);
    });

    it('stops its threads on unload without sending `down`, and keeps its ID on reload', async () => {
        const broker = await fixture.redis({ allowed: true, module: null });
        for (let times = 0; times < 2; times += 1) {
            const since = monotonicNow();
            await broker.call('MODULE', 'LOAD', modulePath('promoter.so'));
            await fixture.recorder.up({ address: broker.address }, since);
            expect(broker.threads).toEqual(expect.arrayContaining(OUR_THREADS));

            await broker.unload('promoter');
        }
        const count = fixture.recorder.datagrams.length;
        // Give an unexpected announcement time to arrive.
        await sleep(300);
        expect(fixture.recorder.datagrams).toHaveLength(count);
        expect(new Set(fixture.recorder.datagrams.map(({ text }) => text)).size).toBe(1);
    });

    it("logs why Redis can't start if the module is loaded twice", async () => {
        const config = ['--loadmodule', modulePath('promoter.so')];
        const broker = await fixture.redis({ config, wait: false });
        const { code } = await broker.exited;
        expect(code).not.toBe(0);
        expect(broker.log).toContain('promoter is not loaded: Redis already has a module');
    });

    it('only announces the primary, before and after a failover', async () => {
        const master = await fixture.redis();
        await fixture.recorder.up({ address: master.address });
        const replica = await fixture.redis({ config: replicaOf(master) });
        await replica.logged('it is a replica');
        // Give an unexpected announcement time to arrive.
        await sleep(500);
        expect(fixture.recorder.datagrams.some(({ address }) => address === replica.address)).toBe(
            false,
        );

        const since = monotonicNow();
        await replica.call('REPLICAOF', 'NO', 'ONE');
        const up = await fixture.recorder.up({ address: replica.address });
        await master.call('REPLICAOF', '127.0.0.1', String(replica.port));
        const down = await fixture.recorder.down({ address: master.address });
        expect(Math.max(up.at, down.at) - since).toBeLessThan(MAX_DETECTION_MS);
    });

    it('announces a replica if REDIS_BROADCAST_REPLICAS is set', async () => {
        const replica = await fixture.redis({
            config: ['--replicaof', '127.0.0.1', '1'],
            env: { REDIS_BROADCAST_REPLICAS: '1' },
        });
        await fixture.recorder.up({ address: replica.address });
    });
});
