'use strict';

const { mkdirSync } = require('node:fs');
const { join } = require('node:path');

const { monotonicNow, sleep } = require('../../../../harness/wait.js');
const { replicaOf } = require('../../../support/broker.js');
const { MAX_DOWN_DELAY_MS, createFixture } = require('../fixture.js');
const { describeModules } = require('../servers.js');

/** Blocks the main thread for a second. It takes ten sleeps, because a signal cuts one short. */
const BUSY = [
    ['MULTI'],
    ['DEBUG', 'LOG', 'busy'],
    ...Array(10).fill(['DEBUG', 'SLEEP', '0.1']),
    ['DEBUG', 'LOG', 'idle'],
    ['EXEC'],
];

describeModules("a module in a Redis that's busy or shutting down", () => {
    const fixture = createFixture({ allowed: true, env: { REDIS_BROADCAST_INTERVAL: '0.2' } });

    /** Returns the announcement types, starting at the first `down`. */
    const fromFirstDown = () => {
        const types = fixture.recorder.datagrams.map(({ type }) => type);
        return types.slice(types.indexOf('down'));
    };

    it('announces `down` on SIGTERM without waiting for the final save', async () => {
        // At 1 ms per key, saving takes about a second, and needs almost no CPU.
        const config = ['--save', '900', '1', '--rdb-key-save-delay', '1000'];
        const broker = await fixture.redis({ config });
        await broker.call('DEBUG', 'POPULATE', '1000');
        await broker.call('SET', 'changed', '1');
        await fixture.recorder.up({ address: broker.address });
        const since = broker.signal('SIGTERM');

        const { code } = await broker.exited;
        const down = await fixture.recorder.down();
        expect(code).toBe(0);
        expect(down.at - since).toBeLessThan(MAX_DOWN_DELAY_MS);
        expect(down.at).toBeLessThan(await broker.halfSaved());
        expect(fromFirstDown()).toEqual(['down', 'down', 'down']);
    });

    it('announces `down` immediately, even if the main thread is busy', async () => {
        const broker = await fixture.redis();
        await fixture.recorder.up({ address: broker.address });
        BUSY.forEach(command => broker.call(...command).catch(() => {}));
        await broker.logged('busy');
        const since = broker.signal('SIGTERM');

        const down = await fixture.recorder.down();
        expect(down.at - since).toBeLessThan(MAX_DOWN_DELAY_MS);
        const { at: idle } = await broker.logged('idle');
        expect(down.at).toBeLessThan(idle);
        await broker.exited;
        expect(fromFirstDown()).toEqual(['down', 'down', 'down']);
    });

    it('announces `up` again if the shutdown fails', async () => {
        const broker = await fixture.redis({ config: ['--save', '900', '1'] });
        const { id } = await fixture.recorder.up({ address: broker.address });
        await broker.call('SET', 'changed', '1');
        mkdirSync(join(broker.dir, 'dump.rdb'));
        const since = broker.signal('SIGTERM');

        await fixture.recorder.down({ id });
        await broker.logged('Errors trying to shut down');
        const up = await fixture.recorder.up(
            { address: broker.address },
            since + MAX_DOWN_DELAY_MS,
        );
        expect(up.id).toBe(id);
    });

    it("doesn't send `down` during a SAVE or a hang", async () => {
        const broker = await fixture.redis({ config: ['--rdb-key-save-delay', '1000'] });
        const { id } = await fixture.recorder.up({ address: broker.address });
        await broker.call('DEBUG', 'POPULATE', '500');
        await broker.call('SAVE');
        await broker.call('DEBUG', 'SLEEP', '6');

        await broker.logged('it has not replied for 5s');
        await fixture.recorder.up({ id }, monotonicNow());
        expect(fixture.recorder.datagrams.every(({ type }) => type === 'up')).toBe(true);
    });

    it('pauses heartbeats while Redis rejects writes', async () => {
        const broker = await fixture.redis({ config: ['--save', '900', '1'] });
        await fixture.recorder.up({ address: broker.address });
        await broker.call('SET', 'changed', '1');
        mkdirSync(join(broker.dir, 'dump.rdb'));
        await broker.call('BGSAVE');
        const { at } = await broker.logged('it rejects writes');
        await expect(fixture.recorder.up({}, at + 300, 1000)).rejects.toThrow('did not send');
        await expect(broker.call('SET', 'changed', '2')).rejects.toThrow('MISCONF');
    });

    it("pauses heartbeats while Redis can't write its AOF, until that's turned off", async () => {
        // Simulate a full disk by limiting files to 512 KB.
        const limit = ['sh', '-c', 'trap "" XFSZ; ulimit -f 1024; exec "$@"', 'sh'];
        const config = ['--appendonly', 'yes'];
        const broker = await fixture.redis({ config, within: limit });
        await fixture.recorder.up({ address: broker.address });
        await broker.call('SET', 'large', 'x'.repeat(1_000_000));
        const { at } = await broker.logged('it rejects writes');
        await expect(fixture.recorder.up({}, at + 300, 1000)).rejects.toThrow('did not send');

        await broker.call('CONFIG', 'SET', 'appendonly', 'no');
        await fixture.recorder.up({ address: broker.address }, monotonicNow());
    });

    it("announces `down` while SHUTDOWN waits for a replica, and `up` if it's aborted", async () => {
        const master = await fixture.redis();
        const replica = await fixture.redis({ config: replicaOf(master) });
        await replica.logged('Finished with success');
        const { id } = await fixture.recorder.up({ address: master.address });
        process.kill(replica.pid, 'SIGSTOP');
        try {
            await master.call('SET', 'changed', '1');
            const since = await master.send('SHUTDOWN');
            const down = await fixture.recorder.down({ id });
            // The module checks Redis five times a second.
            expect(down.at - since).toBeLessThan(500);
            // Give an unexpected announcement time to arrive.
            await sleep(500);
            expect(fromFirstDown()).toEqual(['down', 'down', 'down']);

            await master.call('SHUTDOWN', 'ABORT');
            await fixture.recorder.up({ address: master.address }, monotonicNow());
        } finally {
            process.kill(replica.pid, 'SIGCONT');
        }
    });

    it('keeps announcing when the BGSAVE child is terminated', async () => {
        const broker = await fixture.redis({ config: ['--rdb-key-save-delay', '1000'] });
        await broker.call('DEBUG', 'POPULATE', '10000');
        await fixture.recorder.up({ address: broker.address });
        await broker.call('BGSAVE');
        const info = await broker.call('INFO', 'persistence');
        expect(info).toContain('rdb_bgsave_in_progress:1');
        const [, child] = /Background saving started by pid (\d+)/.exec(
            (await broker.logged('Background saving started by pid')).text,
        );
        process.kill(Number(child), 'SIGTERM');

        await fixture.recorder.up({ address: broker.address }, monotonicNow() + 400);
        expect(fixture.recorder.datagrams.every(({ type }) => type === 'up')).toBe(true);
    });
});
