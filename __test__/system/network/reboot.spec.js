'use strict';

const { waitForReaders } = require('../../../harness/index.js');
const { sleep, waitFor } = require('../../../harness/wait.js');
const { createFixture } = require('../../support/lan-fixture.js');
const { describeHosts } = require('../../support/lan.js');

const [BROKER, SERVICE] = [1, 2];
const ADDRESS = { host: '10.77.0.1', port: 6379 };

/** The service never sees a FIN or RST, so its connections are left half-open. */
describeHosts('a broker whose host restarts while the network is down', () => {
    const fixture = createFixture(2, { module: null });

    async function startBroker(id) {
        const redis = await fixture.redis(BROKER);
        return {
            announcer: fixture.lan.run(BROKER, 'announce-process.js', { ...ADDRESS, id }),
            redis,
        };
    }

    it('is read again within 5 s, before its heartbeats time out', async () => {
        const { lan } = fixture;
        const workload = await fixture.workload([SERVICE, SERVICE], {
            manager: { aliveTimeoutCorrection: 60_000 },
        });
        const before = await startBroker('before');
        await waitForReaders(before.redis);
        // Wait until every packet is acknowledged. Otherwise, a retransmission would make the
        // rebooted host reset the connection.
        await sleep(500);

        lan.unplug(BROKER, 0);
        await before.announcer.kill();
        await before.redis.close();
        lan.reboot(BROKER);
        lan.plug(BROKER, 0);
        const after = await startBroker('after');

        await waitForReaders(after.redis, 2, 5000);
        await workload.setRate(100);
        await waitFor(async () => (await workload.stats()).answered > 0);
    });
});
