'use strict';

const { Lan, describeHosts } = require('../../support/lan.js');
const {
    counterReaches,
    isAdd,
    isAnnounced,
    isRemove,
    outcome,
} = require('../../support/events.js');

const BROKER = { host: '10.77.0.1', port: 6379, id: 'broker', interval: 0.1 };

const from = address => ({ source: expect.stringMatching(new RegExp(`^${address}:`)) });

describeHosts('discovery with multiple or late interfaces', () => {
    let lan;

    afterEach(() => lan?.close());

    it("reaches listeners on each of the broker's networks", async () => {
        lan = new Lan(2);
        // Host 3 is only on network 1, which it shares with host 1.
        lan.addHost(3);
        [1, 3].forEach(host => lan.plug(host, 1));
        const programs = await lan.listen([2, 3]);

        const announcer = lan.run(1, 'announce-process.js', BROKER);
        expect(
            await Promise.all(programs.map(program => program.waitForEvent(isAdd))),
        ).toMatchObject([from('10.77.0.1'), from('10.77.1.1')]);
        expect(await announcer.end()).toBe(0);
        await Promise.all(programs.map(program => program.waitForEvent(isRemove)));
        expect(programs.map(outcome)).toEqual(Array(2).fill({ adds: 1, removes: 1 }));
    });

    it('only accepts heartbeats from the network given in `address`', async () => {
        lan = new Lan(1);
        [2, 3].forEach(host => lan.addHost(host));
        [
            [2, 0],
            [2, 1],
            [3, 1],
        ].forEach(([host, network]) => lan.plug(host, network));
        const listening = ['10.77.0.255', '10.77.1.255', '127.255.255.255', '255.255.255.255'].map(
            address => lan.listen([2], { address }),
        );
        const programs = (await Promise.all(listening)).flat();

        const announcers = [
            lan.run(1, 'announce-process.js', { ...BROKER, id: 'on-0' }),
            lan.run(3, 'announce-process.js', { ...BROKER, id: 'on-1', host: '10.77.1.3' }),
        ];
        const expected = [['on-0'], ['on-1'], [], ['on-0', 'on-1']];
        const waitForEach = matches =>
            Promise.all(
                programs.map((program, i) => program.waitForEvents(expected[i].length, matches)),
            );
        // Wait for every listener. One that read `up` and `down` together would report neither.
        await waitForEach(isAdd);
        await Promise.all(announcers.map(announcer => announcer.end()));
        await waitForEach(isRemove);
        // Each listener received every datagram, so it's the filter that made the difference.
        const { datagrams } = (await programs[3].call('servers')).stats;
        await Promise.all(programs.map(program => counterReaches(program, 'datagrams', datagrams)));
        const heard = programs.map(({ events }) =>
            events
                .filter(isAdd)
                .map(({ id }) => id)
                .sort(),
        );
        expect(heard).toEqual(expected);
        // Unlike the events, this counter includes a broker that was only accepted briefly.
        const answers = await Promise.all(programs.map(program => program.call('servers')));
        expect(answers.map(({ stats }) => stats.added)).toEqual(expected.map(ids => ids.length));
    });

    it('receives on an `address` whose interface appears after startup', async () => {
        lan = new Lan(1);
        lan.addHost(2);
        const [directed, everywhere] = (
            await Promise.all([lan.listen([2], { address: '10.77.0.255' }), lan.listen([2])])
        ).flat();
        const announcer = lan.run(1, 'announce-process.js', BROKER);
        await announcer.waitForEvent(isAnnounced);

        lan.plug(2, 0);
        await Promise.all([directed, everywhere].map(program => program.waitForEvent(isAdd)));
        // Now that the listeners know about the interface, they can't miss the `down`.
        expect(await announcer.end()).toBe(0);
        await Promise.all([directed, everywhere].map(program => program.waitForEvent(isRemove)));
    });

    it('announces on an interface that appears after startup', async () => {
        lan = new Lan(0);
        [1, 2].forEach(host => lan.addHost(host));
        lan.plug(2, 0);
        const [near, far] = await lan.listen([1, 2]);
        const announcer = lan.run(1, 'announce-process.js', BROKER);
        // Without a network, the announcer only reaches its own host.
        expect(await near.waitForEvent(isAdd)).toMatchObject(from('127.0.0.1'));

        lan.plug(1, 0);
        const plugged = performance.now();
        expect(await far.waitForEvent(isAdd)).toMatchObject(from('10.77.0.1'));
        // The announcer lists the interfaces before every heartbeat, but the kernel can report a
        // new one a second late.
        expect(performance.now() - plugged).toBeLessThan(3000);
        lan.plug(1, 1);
        expect(await announcer.end()).toBe(0);
        await Promise.all([near, far].map(program => program.waitForEvent(isRemove)));
        expect([near, far].map(outcome)).toEqual(Array(2).fill({ adds: 1, removes: 1 }));
    });
});
