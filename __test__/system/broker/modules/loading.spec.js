'use strict';

const { monotonicNow } = require('../../../../harness/wait.js');
const { replicaOf } = require('../../../support/broker.js');
const { createFixture } = require('../fixture.js');
const { describeModules, describeServers } = require('../servers.js');

/** Adds a millisecond per key, so that loading takes more than a second. */
const SLOW = ['--key-load-delay', '1000'];

const fixture = createFixture({
    allowed: true,
    env: { REDIS_BROADCAST_INTERVAL: '0.1', REDIS_BROADCAST_REPLICAS: '1' },
});

/** Starts an unannounced primary with the given number of keys. */
async function startMaster(keys, options) {
    const master = await fixture.redis({ ...options, module: null });
    await master.call('DEBUG', 'POPULATE', String(keys));
    return master;
}

describeServers('a replica during a full resync', server => {
    it('pauses heartbeats while loading, without sending `down`', async () => {
        const master = await startMaster(1500, { server });
        const config = [...SLOW, '--replica-lazy-flush', 'no'];
        const replica = await fixture.redis({ config, server });
        await replica.call('DEBUG', 'POPULATE', '500000');
        const { id } = await fixture.recorder.up();
        await replica.call('REPLICAOF', '127.0.0.1', String(master.port));

        const { at: loaded } = await replica.logged('Finished with success');
        await fixture.recorder.up({ id }, loaded);
        await replica.logged('not announced: it is loading');
        const isWrong = ({ at, type }) =>
            type === 'down' || (at > loaded - 1000 && at < loaded - 500);
        expect(fixture.recorder.datagrams.filter(isWrong)).toEqual([]);
    });
});

describeModules('a replica that keeps its old data while it loads', () => {
    it('stays announced, since it can still serve clients', async () => {
        const master = await startMaster(1500, { config: ['--repl-backlog-size', '16384'] });
        const replica = await fixture.redis({
            config: [...SLOW, ...replicaOf(master), '--repl-diskless-load', 'swapdb'],
        });
        const { at: loaded } = await replica.logged('Finished with success');
        const { at: known, id } = await fixture.recorder.up({}, loaded);
        // Overflow the replication backlog while the replica is disconnected, to force a full
        // resync.
        await master.call('MULTI');
        await master.call('CLIENT', 'KILL', 'TYPE', 'replica');
        await master.call('SET', 'large', 'x'.repeat(1e6));
        await master.call('EXEC');

        await replica.logged('Swapping active DB with loaded DB');
        await fixture.recorder.up({ id }, monotonicNow());
        const since = fixture.recorder.datagrams.filter(({ at }) => at > known);
        expect(since.every(({ type }) => type === 'up')).toBe(true);
    });
});
