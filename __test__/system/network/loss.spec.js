'use strict';

const { sleep } = require('../../../harness/wait.js');
const { fleetOf, isAdd, isAnnounced, isRemove, outcome } = require('../../support/events.js');
const { Lan, describeHosts } = require('../../support/lan.js');

const SEED = Number(process.env.IMQ_TEST_SEED ?? 20261129);
const BROKERS = 10;
const SECONDS = 6;

const NETWORK = { doubled: 0.1, late: 0.25, lateByMs: 250, lost: 0.3, seed: SEED };
const BROKER = { brokers: BROKERS, host: '10.77.0.1', port: 6379, id: 'broker', interval: 0.1 };

// A healthy broker times out after 2.1 s, and a heartbeat can be 0.25 s late, so it's only removed
// if 18 in a row are lost. The odds of that are 0.3^18 = 3.9e-10. With 60 heartbeats from each of
// 10 brokers over 2 paths, the test fails by chance with probability 1,200 * 3.9e-10 = 4.6e-7.
const LISTENER = { aliveTimeoutCorrection: 2000 };

describeHosts(`discovery with 30% loss, duplicates and reordering (seed ${SEED})`, () => {
    let lan;

    beforeEach(() => {
        // Host 2 forwards from the announcer's network (0) to the listeners' networks (1 and 2).
        lan = new Lan(2);
        [3, 4].forEach(host => lan.addHost(host));
        [
            [2, 1],
            [3, 1],
            [2, 2],
            [4, 2],
        ].forEach(([host, network]) => lan.plug(host, network));
    });

    afterEach(() => lan?.close());

    it('keeps healthy brokers and removes those that leave', async () => {
        const [network] = await lan.listen(
            [2],
            {
                ...NETWORK,
                destinations: ['10.77.1.255', '10.77.2.4'],
                from: '10.77.0.1',
            },
            { script: 'bad-network-process.js' },
        );
        // Host 3 receives broadcasts. Host 4 receives unicasts, which its processes relay.
        const programs = await lan.listen([3, 3, 3, 4, 4, 4, 4], LISTENER);
        const announcer = lan.run(1, 'announce-process.js', BROKER);
        await announcer.waitForEvent(isAnnounced);
        await Promise.all(programs.map(program => program.waitForEvents(BROKERS, isAdd)));
        const allBrokers = await fleetOf(programs[0]);

        for (let second = 0; second < SECONDS; second += 1) {
            await sleep(1000);
            expect(await Promise.all(programs.map(fleetOf))).toEqual(Array(7).fill(allBrokers));
        }
        expect(programs.map(outcome)).toEqual(Array(7).fill({ adds: BROKERS, removes: 0 }));
        const counts = await network.call('counts');
        expect(counts.received).toBeGreaterThan(BROKERS * SECONDS * 10);
        expect(counts.lost / counts.sent).toBeGreaterThan(0.25);
        expect(counts.lost / counts.sent).toBeLessThan(0.35);
        expect(counts.late).toBeGreaterThan(100);
        expect(counts.doubled).toBeGreaterThan(50);

        // Some `down` datagrams are lost too, and some are followed by late heartbeats.
        expect(await announcer.end()).toBe(0);
        await Promise.all(programs.map(program => program.waitForEvents(BROKERS, isRemove)));
        // Give late heartbeats time to arrive. They must not add a broker back.
        await sleep(2 * NETWORK.lateByMs);
        expect(programs.map(outcome)).toEqual(Array(7).fill({ adds: BROKERS, removes: BROKERS }));
    });
});
