'use strict';

const { replicaOf } = require('../../../support/broker.js');
const { describeServers } = require('../servers.js');
const { createFixture } = require('./fixture.js');

describeServers('a sidecar', server => {
    const fixture = createFixture();

    it('announces `down` after a crash, and `up` with a new ID after the restart', async () => {
        const { redis, sidecar, up } = await fixture.announced(['--interval', '60'], { server });
        expect(sidecar.lines.filter(line => /WARN|ERROR/.test(line))).toEqual([]);

        const killed = redis.signal('SIGKILL');
        const down = await fixture.recorder.down({ id: up.id });
        expect(down.at - killed).toBeLessThan(250);
        await sidecar.logged(/not announced: it cannot be reached: Connection re(fused|set)/);
        await redis.exited;
        await fixture.redis({ port: redis.port, server });
        const next = await fixture.recorder.up({ address: up.address }, down.at);
        expect(next.id).not.toBe(up.id);
    });

    it('announces `down` when the server shuts down', async () => {
        const { redis, up } = await fixture.announced(['--interval', '60'], { server });
        const asked = await redis.send('SHUTDOWN', 'NOSAVE');
        const down = await fixture.recorder.down({ id: up.id });
        expect(down.at - asked).toBeLessThan(400);
    });

    it('announces the new primary after a failover', async () => {
        const { redis: master, up } = await fixture.announced(['--interval', '0.2'], { server });
        const replica = await fixture.redis({ config: replicaOf(master), server });
        const sidecar = await fixture.sidecar(replica, ['--interval', '0.2']);
        await sidecar.logged(/it is a replica/);
        expect(await sidecar.get('/readyz')).toEqual({
            status: 503,
            body: expect.stringMatching(/^not announcing: it is a replica/),
        });
        expect(fixture.recorder.datagrams.map(({ address }) => address)).not.toContain(
            replica.address,
        );
        await replica.call('REPLICAOF', 'NO', 'ONE');
        await fixture.recorder.up({ address: replica.address });
        await master.call('REPLICAOF', '127.0.0.1', String(replica.port));
        await fixture.recorder.down({ id: up.id });
    });
});
