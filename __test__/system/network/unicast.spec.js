'use strict';

const { sum } = require('../../../harness/helpers.js');
const { sleep } = require('../../../harness/wait.js');
const { isAdd, isAnnounced, isRelayFailed, isRemove, outcome } = require('../../support/events.js');
const { Lan, describeHosts } = require('../../support/lan.js');

const POD = '10.77.0.2';
const PROCESSES = [2, 2, 2, 2];

const BROKERS = { brokers: 5, host: '10.77.0.1', port: 6379, interval: 0.1 };
const OURS = { ...BROKERS, id: 'ours', destinations: [POD] };

describeHosts('four processes in a pod that receives unicasts', () => {
    let lan;

    beforeEach(() => {
        lan = new Lan(2);
    });

    afterEach(() => lan?.close());

    it('each receive only some of the heartbeats without the relay', async () => {
        const programs = await lan.listen(PROCESSES, { relay: false });
        const announcer = lan.run(1, 'announce-process.js', OURS);
        await announcer.waitForEvent(isAnnounced);

        let datagrams = [0];
        // The kernel delivers each datagram to just one of the four processes.
        while (sum(datagrams) < 100) {
            await sleep(100);
            const answers = await Promise.all(programs.map(program => program.call('servers')));
            datagrams = answers.map(({ stats }) => stats.datagrams);
        }
        expect(Math.max(...datagrams)).toBeLessThan(0.6 * sum(datagrams));
    });

    it("keep live brokers and don't revive departed ones when one process is paused", async () => {
        // A quarter of all source ports map to the paused process. A broker cycles through eight
        // ports before it times out, so the odds that they all do are 0.25^8 = 1.5e-5.
        const programs = await lan.listen(PROCESSES, { aliveTimeoutCorrection: 1500 });
        const announcers = [OURS, { ...OURS, id: 'leaves', host: '10.77.0.4' }].map(options =>
            lan.run(1, 'announce-process.js', options),
        );
        await Promise.all(programs.map(program => program.waitForEvents(10, isAdd)));

        const [stopped, ...others] = programs;
        stopped.signal('SIGSTOP');
        // Meanwhile, the kernel buffers heartbeats that only the paused process will see.
        await sleep(2000);
        await announcers[1].end();
        await Promise.all(others.map(program => program.waitForEvents(5, isRemove)));
        // Nothing else should change, either before or after it resumes.
        await sleep(2000);
        stopped.signal('SIGCONT');
        await stopped.waitForEvents(5, isRemove);
        await sleep(2000);
        expect(programs.map(outcome)).toEqual(Array(4).fill({ adds: 10, removes: 5 }));
        expect(programs.flatMap(({ events }) => events.filter(isRelayFailed))).toEqual([]);

        await announcers[0].end();
        await Promise.all(programs.map(program => program.waitForEvents(10, isRemove)));
    });

    it('all act on a `down` that only one of them receives', async () => {
        const programs = await lan.listen(PROCESSES);
        const announcer = lan.run(1, 'announce-process.js', OURS);
        await Promise.all(programs.map(program => program.waitForEvents(5, isAdd)));

        expect(await announcer.end()).toBe(0);
        // Heartbeats take five seconds to time out, so only `down` can remove them this quickly.
        await Promise.all(programs.map(program => program.waitForEvents(5, isRemove, 4000)));
        for (const { events } of programs) {
            expect(events.filter(isRemove).map(({ type }) => type)).toEqual(Array(5).fill('down'));
        }
    });
});
