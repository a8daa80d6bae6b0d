'use strict';

const { execFile } = require('node:child_process');
const { rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { promisify } = require('node:util');

const { waitForReaders } = require('../../../harness/index.js');
const { countCommand } = require('../../../harness/info.js');
const { waitFor } = require('../../../harness/wait.js');
const { modulePath } = require('../../support/broker.js');
const { runCli } = require('../../support/cli.js');
const { waitForHeartbeats, isAdd, outcome } = require('../../support/events.js');
const { createFixture } = require('../../support/lan-fixture.js');
const { describeHosts } = require('../../support/lan.js');

const HOSTS = [1, 2, 3, 4, 5];
const [SERVICE, MODULE, SIDECAR, UNICAST, KUBERNETES] = HOSTS;
const MESSAGES = 1000;

describeHosts('hosts with IPv6', () => {
    const fixture = createFixture(HOSTS.length, { module: null });

    const run = (host, ...line) => {
        const [command, ...args] = [...fixture.lan.within(host), ...line];
        return promisify(execFile)(command, args);
    };

    /**
     * Starts three brokers, each with a different kind of announcer. They announce to the service's
     * host and to the first two brokers' hosts.
     */
    async function startBrokers() {
        const pods = [SERVICE, MODULE, SIDECAR];
        const inPod = await fixture.kubernetes(KUBERNETES, pods, 'fd77::');
        const to = pods.map(host => `[fd77::${host}]`).join();

        await fixture.sidecar(SIDECAR, ['kubernetes'], { ...inPod, health: '8080' });
        await fixture.sidecar(UNICAST, ['unicast', '--to', to, '--redis', '[::1]:6379']);
        return Promise.all([
            fixture.redis(MODULE, { ...inPod, module: 'unicaster.so' }),
            fixture.redis(SIDECAR),
            fixture.redis(UNICAST),
        ]);
    }

    it('support calls, the CLI and a drain without IPv4', async () => {
        HOSTS.forEach(host => fixture.lan.addIpv6(host, { removesIpv4: true }));
        // Both processes share a host, so they depend on the relay.
        const workload = await fixture.workload([SERVICE, SERVICE]);
        const [drained, ...others] = await startBrokers();
        await Promise.all([drained, ...others].map(broker => waitForReaders(broker)));

        const probe = `fetch('http://[fd77::${SIDECAR}]:8080/readyz').then(it => console.log(it.status))`;
        expect((await run(SERVICE, process.execPath, '-e', probe)).stdout).toContain('200');

        // On the service's host, the CLI receives relayed copies. On a broker's, it gets unicasts.
        const [list, doctor] = await Promise.all([
            runCli(['brokers', '--json', '--wait', 4], { within: fixture.lan.within(SERVICE) }),
            runCli(['doctor', '--json', '--wait', 4], { within: fixture.lan.within(SIDECAR) }),
        ]);
        expect(JSON.parse(list.stdout).brokers).toMatchObject(
            [2, 3, 4].map(host => ({ address: `[fd77::${host}]:6379`, isWritable: true })),
        );
        expect(doctor).toMatchObject({ code: 0 });

        await workload.setRate(100);
        await waitFor(async () => (await countCommand(drained, 'lpush')) > 10);
        await drained.call('LPUSH', 'imq:Backlog', ...Array(MESSAGES).keys());
        await run(MODULE, modulePath('imq-announcer'), 'drain');
        await drained.kill();

        const moved = await Promise.all(others.map(it => it.call('LRANGE', 'imq:Backlog', 0, -1)));
        expect(moved.flat().sort((a, b) => a - b)).toEqual([...Array(MESSAGES).keys()].map(String));
        expect(await workload.finish()).toMatchObject({ duplicates: 0, unanswered: [] });
    }, 90_000);

    /** Resolves with the addresses of the brokers that the service's host hears. */
    async function heardBrokers() {
        const within = fixture.lan.within(SERVICE);
        const { stdout } = await runCli(['brokers', '--json', '--wait', 4], { within });

        return JSON.parse(stdout).brokers.map(({ address }) => address);
    }

    it.each([
        ['no IPv4 address', []],
        [
            'a link-local one for outgoing IPv4',
            ['addr add 169.254.172.2/22 dev eth0', 'route add default via 169.254.172.1'],
        ],
    ])('announce brokers with %s, among dual-stack hostNetwork pods', async (_, setup) => {
        HOSTS.forEach(host => fixture.lan.addIpv6(host, { removesIpv4: true }));
        for (const line of setup) {
            await Promise.all([MODULE, SIDECAR].map(host => run(host, 'ip', ...line.split(' '))));
        }
        // Their IPv6 addresses have no route either, and sort before the service's.
        const nodes = Array.from(Array(12).keys(), id => [`10.9.0.${id + 1}`, `fd09::${id}`]);
        const inPod = await fixture.kubernetes(KUBERNETES, [...nodes, SERVICE], 'fd77::');

        await fixture.sidecar(SIDECAR, ['kubernetes'], inPod);
        await fixture.redis(SIDECAR);
        await fixture.redis(MODULE, { ...inPod, module: 'unicaster.so' });
        expect(await heardBrokers()).toEqual(['[fd77::2]:6379', '[fd77::3]:6379']);
    });

    it('announce a stable address rather than a temporary one', async () => {
        fixture.lan.addIpv6(SERVICE, { removesIpv4: true });
        await run(
            UNICAST,
            'sh',
            '-ec',
            `echo 2 > /proc/sys/net/ipv6/conf/eth0/use_tempaddr
            echo 0 > /proc/sys/net/ipv6/conf/eth0/dad_transmits
            ip addr add fd77::4/64 dev eth0 nodad mngtmpaddr`,
        );
        await waitFor(async () => {
            const { stdout } = await run(UNICAST, 'ip', 'route', 'get', 'fd77::1');

            return /src fd77::(?!4 )/.test(stdout);
        });
        await fixture.redis(UNICAST);
        await fixture.sidecar(UNICAST, ['unicast', '--to', '[fd77::1]']);
        expect(await heardBrokers()).toEqual(['[fd77::4]:6379']);
    });

    it("receive each IPv4 and IPv6 datagram once, alongside core's manager", async () => {
        HOSTS.forEach(host => fixture.lan.addIpv6(host, { removesIpv4: false }));
        const [core] = await fixture.lan.listen([1], {}, { script: 'core-listen-process.js' });
        const ours = await fixture.lan.listen([1, 1]);
        const announce = (host, destination, interval) => {
            const options = { destinations: [destination], host, id: host, interval, port: 6379 };
            fixture.lan.run(2, 'announce-process.js', options);
        };

        announce('broadcast', '10.77.0.255', 600);
        await Promise.all(ours.map(program => program.waitForEvent(isAdd)));
        expect((await ours[0].call('servers')).stats.datagrams).toBe(1);

        announce('ipv4', '10.77.0.1', 0.1);
        announce('ipv6', '[fd77::1]', 0.1);
        await Promise.all([core, ...ours].map(program => program.waitForEvents(3, isAdd)));
        await waitForHeartbeats(ours);
        expect([core, ...ours].map(outcome)).toEqual(Array(3).fill({ adds: 3, removes: 0 }));
    });

    it('warn if another program holds the IPv6 port', async () => {
        const program = `
            const { RustUDPClusterManager } = require(${JSON.stringify(require.resolve('../../../index.js'))});
            const warn = line => (console.log(line), process.exit());
            require('node:dgram').createSocket({ ipv6Only: true, type: 'udp6' }).bind(63000, () => {
                new RustUDPClusterManager({ logger: { error: warn, info() {}, warn } });
            });`;

        expect((await run(1, process.execPath, '-e', program)).stdout).toMatch(
            /port 63000 for IPv6.*Another program/,
        );
    });

    it('fall back to IPv4 if the kernel lacks IPv6', async () => {
        const sandbox = join(tmpdir(), `imqueue-sandbox-${process.pid}`);
        const source = require.resolve('../../support/fixtures/sandbox.c');
        await run(1, 'cc', '-DWITHOUT_IPV6', '-o', sandbox, source);
        await fixture.redis(2);
        await fixture.sidecar(2, ['broadcast'], { health: '8080', within: [sandbox] });
        const within = [...fixture.lan.within(1), sandbox];
        const { stdout } = await runCli(['brokers', '--json', '--wait', 4], { within });
        rmSync(sandbox);

        expect(JSON.parse(stdout).brokers).toMatchObject([{ address: '10.77.0.2:6379' }]);
    });
});
