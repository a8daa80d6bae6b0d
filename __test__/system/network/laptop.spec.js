'use strict';

const { execFileSync } = require('node:child_process');
const { join } = require('node:path');

const { RunningCli } = require('../../support/cli.js');
const { createFixture } = require('../../support/lan-fixture.js');
const { describeHosts } = require('../../support/lan.js');

/**
 * Silently drops datagrams to 127.255.255.255, as macOS does, and counts every IPv4 packet that
 * leaves the host, including IGMP.
 */
const FIREWALL = `table ip laptop {
    counter escaped {}
    chain input {
        type filter hook input priority 0
        ip daddr 127.255.255.255 drop
    }
    chain output {
        type filter hook postrouting priority 0
        oifname != lo counter name escaped
    }
}`;

describeHosts('a host without loopback broadcast', () => {
    const fixture = createFixture(1);
    const added = listener => listener.waitForEvent(({ event }) => event === 'add');
    const escaped = () => Number(/packets (\d+)/.exec(run('nft', 'list counters'))[1]);

    function run(...command) {
        const [program, ...args] = [...fixture.lan.within(1), ...command];
        const cwd = join(__dirname, '../../..');
        return execFileSync(program, args, { cwd, encoding: 'utf8', timeout: 20_000 });
    }

    function announce(destination) {
        const broker = { host: '127.0.0.1', id: 'a', port: 6379 };
        return fixture.lan.run(1, 'announce-process.js', {
            ...broker,
            destinations: [destination],
        });
    }

    beforeEach(() => {
        run('nft', FIREWALL);
        run('ip', 'route', 'add', 'default', 'dev', 'eth0');
    });

    it.each([
        ['our manager', {}, 'listen-process.js'],
        ['a manager for one network', { address: '10.77.0.255' }, 'listen-process.js'],
        ["core's manager", {}, 'core-listen-process.js'],
    ])('delivers `announce` heartbeats to two processes with %s', async (_, options, script) => {
        const listeners = await fixture.lan.listen([1, 1], options, { script });
        const command = new RunningCli(['announce', '127.0.0.1:6379'], {
            within: fixture.lan.within(1),
        });

        await Promise.all(listeners.map(added)).finally(() => command.close());
        expect(escaped()).toBe(0);
    });

    it('relays a unicast from a service to a passive listener', async () => {
        await fixture.lan.listen([1], {});
        const [tool] = await fixture.lan.listen([1], { passive: true });

        announce('127.0.0.1');
        expect(await added(tool)).toMatchObject({ source: 'relay' });
        expect(escaped()).toBe(0);
    });

    it('discovers the brokers from startFleet', () => {
        const script = `require('./lib/testing').startFleet().then(fleet => {
            console.log(fleet.options.clusterManagers[0].servers.length + ' brokers');
            return fleet.stop();
        })`;

        expect(run(process.execPath, '-e', script)).toBe('2 brokers\n');
        expect(escaped()).toBe(0);
    });

    it('sends heartbeats for other multicast groups over the network', async () => {
        await announce('239.255.63.2').waitForEvent(({ event }) => event === 'announced');
        expect(escaped()).toBeGreaterThan(0);
    });
});
