'use strict';

const { monotonicNow, sleep } = require('../../../harness/wait.js');
const { isAdd, isRemove, outcome } = require('../../support/events.js');
const { createFixture } = require('../../support/lan-fixture.js');
const { describeHosts } = require('../../support/lan.js');

describeHosts('a sidecar on a network', () => {
    const fixture = createFixture(3, { module: null });

    it("is discovered by both our manager and core's", async () => {
        const listeners = await fixture.listeners();
        const brokers = await Promise.all([1, 2, 3].map(host => fixture.redis(host)));
        const sidecars = await Promise.all(
            [1, 2, 3].map(host => fixture.sidecar(host, ['broadcast'])),
        );
        await Promise.all(listeners.map(listener => listener.waitForEvents(3, isAdd)));

        const killed = brokers[0].signal('SIGKILL');
        const removes = await Promise.all(
            listeners.map(listener => listener.waitForEvent(isRemove)),
        );
        removes.forEach(({ at }) => expect(at - killed).toBeLessThan(400));
        brokers[1].signal('SIGTERM');
        sidecars[2].signal('SIGTERM');
        await Promise.all(listeners.map(listener => listener.waitForEvents(3, isRemove)));
        expect(listeners.map(outcome)).toEqual(Array(6).fill({ adds: 3, removes: 3 }));
    });

    it('announces the matching address on each network', async () => {
        [1, 2].forEach(host => fixture.lan.plug(host, 1));
        const [both, one] = [await fixture.recorder(2), await fixture.recorder(3)];
        await fixture.redis(1);
        await fixture.sidecar(1, ['broadcast']);

        await both.up({ address: '10.77.0.1:6379', source: '10.77.0.1' });
        await both.up({ address: '10.77.1.1:6379', source: '10.77.1.1' });
        await one.up({ address: '10.77.0.1:6379' });
        await one.up({ address: '10.77.0.1:6379' }, monotonicNow());
        expect(one.datagrams.every(({ address }) => address === '10.77.0.1:6379')).toBe(true);
        expect(new Set(both.datagrams.map(({ id }) => id)).size).toBe(1);
    });

    it('only announces on the selected interfaces', async () => {
        [1, 2].forEach(host => fixture.lan.plug(host, 1));
        const both = await fixture.recorder(2);
        await fixture.redis(1);
        await fixture.sidecar(1, ['broadcast', '--interval', '0.2'], {
            env: { SELECTED_INTERFACES: '10.77.1.0/24' },
        });

        await both.up({ address: '10.77.1.1:6379' });
        // Give an unexpected announcement time to arrive.
        await sleep(1000);
        expect(both.datagrams.every(({ address }) => address === '10.77.1.1:6379')).toBe(true);
    });

    it("warns if there's no network, and announces as soon as one appears", async () => {
        fixture.lan.addHost(4);
        const other = await fixture.recorder(2);
        await fixture.redis(4);
        const announcer = await fixture.sidecar(4, ['broadcast']);
        await announcer.logged(/WARN .*not announced: no network interface.*--advertise/);

        fixture.lan.plug(4, 0);
        await other.up({ address: '10.77.0.4:6379' });
    });

    it('warns that the network is down, even if it connects to Redis over that interface', async () => {
        const other = await fixture.recorder(2);
        await fixture.redis(1);
        const sidecar = await fixture.sidecar(1, ['broadcast', '--redis', '10.77.0.1']);
        const up = await other.up({ address: '10.77.0.1:6379' });
        fixture.lan.setLink(1, 0, 'down');
        await sidecar.logged(/WARN .*not announced: no network interface/);

        fixture.lan.setLink(1, 0, 'up');
        await other.up({ address: '10.77.0.1:6379' }, up.at + 1000);
    });

    it('announces a Redis on another host', async () => {
        const other = await fixture.recorder(3);
        await fixture.redis(1);
        await fixture.sidecar(2, ['broadcast', '--redis', 'redis://10.77.0.1']);
        await other.up({ address: '10.77.0.1:6379', source: '10.77.0.2' });
    });

    it('unicasts an address that the destination can reach', async () => {
        fixture.lan.plug(1, 1);
        const [near, far] = [await fixture.recorder(2), await fixture.recorder(3)];
        const broker = await fixture.redis(1);
        await fixture.sidecar(1, ['unicast', '--to', '10.77.0.2']);
        const up = await near.up();
        expect(up.address).toBe('10.77.0.1:6379');
        broker.signal('SIGKILL');
        await near.down({ id: up.id });
        expect(far.datagrams).toEqual([]);
    });

    it('only announces on networks that Redis listens on', async () => {
        [1, 2].forEach(host => fixture.lan.plug(host, 1));
        const both = await fixture.recorder(2);
        const broker = await fixture.redis(1, { config: ['--bind', '127.0.0.1', '10.77.1.1'] });
        await fixture.sidecar(1, ['broadcast', '--interval', '0.2']);
        await both.up({ address: '10.77.1.1:6379' });
        await sleep(1000);
        expect(both.datagrams.every(({ address }) => address === '10.77.1.1:6379')).toBe(true);
        expect(new Set(both.datagrams.map(({ type }) => type))).toEqual(new Set(['up']));

        const [other, bind] = [
            { address: '10.77.0.1:6379' },
            (...networks) =>
                broker.call(
                    'CONFIG',
                    'SET',
                    'bind',
                    ['127.0.0.1', '10.77.1.1', ...networks].join(' '),
                ),
        ];
        await bind('10.77.0.1');
        const up = await both.up(other);
        await bind();
        const down = await both.down(other, up.at);
        await bind('10.77.0.1');
        // The ID is unchanged, since the other network still uses it. Services ignore that ID for a
        // second after `down`, so the `up` has to wait.
        const again = await both.up(other, down.at);
        expect(again.id).toBe(up.id);
        const last = both.datagrams.findLast(({ type }) => type === 'down');
        expect(again.at - last.at).toBeGreaterThan(1000);
    });

    it("pauses heartbeats without sending `down` while Redis's host is unreachable", async () => {
        const other = await fixture.recorder(3);
        await fixture.redis(1);
        const announcer = await fixture.sidecar(2, [
            'broadcast',
            '--interval',
            '0.5',
            '--redis-timeout',
            '1',
            '--redis',
            '10.77.0.1',
        ]);
        const up = await other.up();
        const gone = monotonicNow();
        fixture.lan.setLink(1, 0, 'down');
        await announcer.logged(/not announced: it has not replied for 1s/);
        // Give an unexpected heartbeat time to arrive.
        await sleep(2000);
        expect(other.datagrams.at(-1).at - gone).toBeLessThan(1750);

        fixture.lan.setLink(1, 0, 'up');
        await other.up({ id: up.id }, monotonicNow(), 15_000);
        expect(other.datagrams.filter(({ type }) => type === 'down')).toEqual([]);
    });
});
