'use strict';

// Tests a plain `redis-server --loadmodule promoter.so`, with no password.

const { existsSync } = require('node:fs');

const { SERVERS } = require('../../../scripts/other-servers.js');
const { startWorkload } = require('../../../harness/index.js');
const { waitFor } = require('../../../harness/wait.js');
const { createFixture } = require('../../support/lan-fixture.js');
const { describeHosts } = require('../../support/lan.js');
const { skipIf } = require('../../support/skip-if.js');

const config = ['--protected-mode', 'yes'];
const [LOOPBACK, LAN] = [{ address: '127.0.0.1:6379' }, { address: '10.77.0.1:6379' }];

describeHosts('the promoter in protected mode', () => {
    const fixture = createFixture(2);

    it('announces Redis to services on the same host', async () => {
        const host = fixture.lan.within(1);

        await fixture.redis(1, { config });
        const workload = await startWorkload({ within: { client: host, service: host } });

        try {
            await workload.setRate(50);
            await waitFor(async () => (await workload.stats()).answered >= 10);
            expect((await workload.finish()).unanswered).toEqual([]);
        } finally {
            await workload.close();
        }
    });

    for (const { program: server, spec } of [{ spec: 'the default Redis' }, ...SERVERS]) {
        const test = skipIf(server && !existsSync(server) && `needs ${spec}`, it);

        test(`only announces to other hosts once Redis has a password: ${spec}`, async () => {
            const [local, remote] = [await fixture.recorder(1), await fixture.recorder(2)];
            const redis = await fixture.redis(1, { config, server });

            await redis.logged(/protected mode.*set requirepass/);
            await local.up(LOOPBACK);
            expect(remote.datagrams).toEqual([]);

            // This lifts protected mode, even though `requirepass` stays empty.
            await redis.call('ACL', 'SETUSER', 'default', '>secret');
            await Promise.all([remote.up(LAN), local.down(LOOPBACK)]);
            expect(remote.datagrams).not.toContainEqual(expect.objectContaining(LOOPBACK));
        });
    }
});
