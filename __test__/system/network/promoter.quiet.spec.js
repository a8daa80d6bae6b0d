'use strict';

const { monotonicNow, sleep } = require('../../../harness/wait.js');
const { createFixture } = require('../../support/lan-fixture.js');
const { describeHosts } = require('../../support/lan.js');

/** The module checks the host's interfaces every 250 ms. */
const MAX_DETECTION_MS = 1500;

describeHosts('the promoter module on a network', () => {
    const fixture = createFixture(3);

    it('announces the matching address on each network', async () => {
        [1, 2].forEach(host => fixture.lan.plug(host, 1));
        const recorders = [await fixture.recorder(2), await fixture.recorder(3)];
        await fixture.redis(1);
        const [both, one] = recorders;

        await both.up({ address: '10.77.0.1:6379', source: '10.77.0.1' });
        await both.up({ address: '10.77.1.1:6379', source: '10.77.1.1' });
        await one.up({ address: '10.77.0.1:6379' });
        await one.up({ address: '10.77.0.1:6379' }, monotonicNow());
        expect(one.datagrams.every(({ address }) => address === '10.77.0.1:6379')).toBe(true);
        expect(new Set(both.datagrams.map(({ id }) => id)).size).toBe(1);
    });

    it('follows interfaces as they appear and change address', async () => {
        const other = await fixture.recorder(2);
        await fixture.redis(1, { env: { REDIS_BROADCAST_INTERVAL: '600' } });
        await other.up({ address: '10.77.0.1:6379' });

        const plugged = monotonicNow();
        [2, 1].forEach(host => fixture.lan.plug(host, 1));
        const up = await other.up({ address: '10.77.1.1:6379' });
        expect(up.at - plugged).toBeLessThan(MAX_DETECTION_MS);

        const changed = monotonicNow();
        fixture.lan.readdress(1, 1, 9);
        const again = await other.up({ address: '10.77.1.9:6379' });
        expect(again.at - changed).toBeLessThan(MAX_DETECTION_MS);
        // The old address is gone, so its `down` has to be sent from another one.
        await other.down({ address: '10.77.1.1:6379' });
    });

    it("doesn't announce a new address that Redis isn't bound to", async () => {
        const other = await fixture.recorder(2);
        const config = ['--bind', '10.77.0.1', '-10.77.1.1'];
        await fixture.redis(1, { config, env: { REDIS_BROADCAST_INTERVAL: '0.2' } });
        await other.up({ address: '10.77.0.1:6379' });

        [2, 1].forEach(host => fixture.lan.plug(host, 1));
        // Give the module time to detect the new address.
        await sleep(MAX_DETECTION_MS);
        expect(other.datagrams.every(({ address }) => address === '10.77.0.1:6379')).toBe(true);
    });
});
