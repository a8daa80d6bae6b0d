'use strict';

const { sleep } = require('../../../harness/wait.js');
const { waitForHeartbeats, isAdd, isRemove, outcome } = require('../../support/events.js');
const { Lan, describeHosts } = require('../../support/lan.js');

const FLAPS = 50;
const BROKER = { host: '10.77.0.1', port: 6379, id: 'broker', interval: 0.1 };

/** Long enough to outlast each link outage, even if the kernel reports the change a second late. */
const LONG_TIMEOUT = { aliveTimeoutCorrection: 3000 };

describeHosts('discovery over unstable links', () => {
    const [ANNOUNCING, LISTENING] = [1, 2];
    let lan;

    beforeEach(() => {
        lan = new Lan(3);
    });

    afterEach(() => lan?.close());

    // This starts 200 processes in a row, which can take over 30 seconds on a busy machine.
    it(`keeps the broker when both links flap ${FLAPS} times`, async () => {
        const programs = await lan.listen([1, 2, 3], LONG_TIMEOUT);
        const announcer = lan.run(ANNOUNCING, 'announce-process.js', BROKER);
        await Promise.all(programs.map(program => program.waitForEvent(isAdd)));

        for (let flap = 0; flap < FLAPS; flap += 1) {
            for (const host of [ANNOUNCING, LISTENING]) {
                lan.setLink(host, 0, 'down');
                await sleep(20);
                lan.setLink(host, 0, 'up');
            }
            await sleep(20);
        }
        await waitForHeartbeats(programs);
        expect(programs.map(outcome)).toEqual(Array(3).fill({ adds: 1, removes: 0 }));

        // Every listener must still receive `down`.
        expect(await announcer.end()).toBe(0);
        const removes = await Promise.all(programs.map(program => program.waitForEvent(isRemove)));
        expect(removes.map(({ type }) => type)).toEqual(Array(3).fill('down'));
        const answers = await Promise.all(programs.map(program => program.call('servers')));
        expect(answers.map(({ stats }) => stats.receiveErrors)).toEqual([0, 0, 0]);
    }, 120_000);

    it('keeps the broker when interfaces are replaced or change address', async () => {
        const programs = (
            await Promise.all([
                lan.listen([1, 2, 3], LONG_TIMEOUT),
                lan.listen([2], { ...LONG_TIMEOUT, address: '10.77.0.255' }),
            ])
        ).flat();
        const announcer = lan.run(ANNOUNCING, 'announce-process.js', BROKER);
        await Promise.all(programs.map(program => program.waitForEvent(isAdd)));

        for (const host of [ANNOUNCING, LISTENING]) {
            lan.unplug(host, 0);
            lan.plug(host, 0);
            await waitForHeartbeats(programs);
            lan.readdress(host, 0, 100 + host);
            await waitForHeartbeats(programs);
        }
        expect(programs.map(outcome)).toEqual(Array(4).fill({ adds: 1, removes: 0 }));
        expect(await announcer.end()).toBe(0);
        await Promise.all(programs.map(program => program.waitForEvent(isRemove)));
    });
});
