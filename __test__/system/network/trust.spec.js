'use strict';

// Who can announce a broker, depending on where they are. Host 1 runs the services and host 2 is
// its neighbor, on a segment with a private and a public subnet. Host 4 is behind host 3, a router.

const { execFileSync } = require('node:child_process');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { waitFor } = require('../../../harness/wait.js');
const { modulePath } = require('../../support/broker.js');
const { runCli } = require('../../support/cli.js');
const { counterReaches, fleetOf, isAdd } = require('../../support/events.js');
const { createFixture } = require('../../support/lan-fixture.js');
const { describeHosts } = require('../../support/lan.js');
const { LoggedProcess } = require('../../support/logged-process.js');

const [SERVICES, NEIGHBOR, ROUTER, FAR] = [1, 2, 3, 4];
const [PRIVATE, PUBLIC, IPV6] = ['10.77.0.1', '203.0.113.1', '2001:db8::1'];
const [FAR_PRIVATE, FAR_PUBLIC, FAR_IPV6] = ['10.77.1.4', '198.51.100.4', '2001:db8:1::4'];
const CORE = { script: 'core-listen-process.js' };

/** Each heartbeat's sending host, source, destination and broker, by the broker's ID. */
const TRUSTED = {
    broadcast: [NEIGHBOR, '10.77.0.2', '255.255.255.255', '10.77.0.2'],
    cgnat: [FAR, '100.64.0.4', PRIVATE, 'redis-0.fleet.svc.cluster.local'],
    directed: [NEIGHBOR, '203.0.113.2', '203.0.113.255', 'redis.example.com'],
    publicBroadcast: [NEIGHBOR, '203.0.113.2', '255.255.255.255', '203.0.113.2'],
    routed: [FAR, FAR_PRIVATE, PRIVATE, FAR_PRIVATE],
};
const UNTRUSTED = {
    forwarded: [FAR, FAR_PUBLIC, '203.0.113.255', FAR_PUBLIC],
    ipv6: [FAR, FAR_IPV6, IPV6, FAR_PUBLIC],
    name: [FAR, FAR_PRIVATE, PRIVATE, 'redis.example.com'],
    outsider: [FAR, FAR_PUBLIC, PUBLIC, FAR_PUBLIC],
    redirect: [FAR, FAR_PUBLIC, PUBLIC, '10.77.0.2'],
    spoofed: [FAR, FAR_PRIVATE, PUBLIC, FAR_PUBLIC],
};

describeHosts('unsigned heartbeats', () => {
    const fixture = createFixture(3);
    const directory = mkdtempSync(join(tmpdir(), 'imqueue-trust-'));
    const keyFile = join(directory, 'keys');

    writeFileSync(keyFile, 'the-key-of-this-fleet');
    afterAll(() => rmSync(directory, { recursive: true }));

    function configure(host, ...lines) {
        const [command, ...args] = fixture.lan.within(host);

        execFileSync(command, [...args, 'sh', '-ec', lines.join('\n')]);
    }

    beforeEach(() => {
        const onSegment = host => [
            `ip address add 203.0.113.${host}/24 brd + dev eth0`,
            `ip address add 2001:db8::${host}/64 dev eth0 nodad`,
        ];
        const beyond = host => [
            `ip address add 198.51.100.${host}/24 dev eth1`,
            `ip address add 100.64.0.${host}/24 dev eth1`,
            `ip address add 2001:db8:1::${host}/64 dev eth1 nodad`,
        ];
        const settings = ['ipv4/ip_forward', 'ipv6/conf/all/forwarding'].concat(
            ['all', 'eth1'].map(device => `ipv4/conf/${device}/bc_forwarding`),
        );

        fixture.lan.addHost(FAR);
        [ROUTER, FAR].forEach(host => fixture.lan.plug(host, 1));
        configure(SERVICES, ...onSegment(SERVICES), 'ip route add default via 10.77.0.3');
        configure(NEIGHBOR, ...onSegment(NEIGHBOR));
        configure(ROUTER, ...onSegment(ROUTER), ...beyond(ROUTER));
        configure(ROUTER, ...settings.map(name => `echo 1 >/proc/sys/net/${name}`));
        configure(FAR, ...beyond(FAR), 'ip route add default via 10.77.1.3');
        configure(FAR, 'ip -6 route add default via 2001:db8:1::3');
    });

    /** Keeps sending these heartbeats. Each broker gets its own port, unless one is given. */
    function announce(heartbeats, port) {
        Object.entries(heartbeats).forEach(([id, [host, from, to, broker]], index) => {
            const text = `imq-broker ${id} up ${broker}:${port ?? 7000 + index} 1`;

            fixture.lan.run(host, 'send-process.js', { from, text, to });
        });
    }

    /** Starts a listener for each set of options. */
    async function listen(...options) {
        const programs = await Promise.all(options.map(it => fixture.lan.listen([SERVICES], it)));

        return programs.flat();
    }

    const hears = (program, ids) =>
        waitFor(async () => (await fleetOf(program)).join() === ids.sort().join(), 15_000);
    const added = ({ events }) => [...new Set(events.filter(isAdd).map(({ id }) => id))].sort();
    const logged = (program, code) => program.waitForEvent(event => event.code === code);

    /** Resolves once each program has had another half second of every heartbeat. */
    const catchUp = (programs, senders) =>
        Promise.all(
            programs.map(async program => {
                const { stats } = await program.call('servers');

                await counterReaches(program, 'datagrams', stats.datagrams + 5 * senders);
            }),
        );

    it.each([
        ['a lone process', [{}]],
        ['discoveryOnly', [{ discoveryOnly: true }]],
        ['several processes', [{}, {}, { passive: true }, { keyFile, signatures: 'warn' }]],
    ])('only count from the segment and private networks, for %s', async (_, options) => {
        const all = { ...TRUSTED, ...UNTRUSTED };
        const programs = await listen(...options);

        announce(all);
        await Promise.all(programs.map(program => hears(program, Object.keys(TRUSTED))));
        const { message } = await logged(programs[0], 'untrustedHeartbeat');

        expect(message).toMatch(/sent by [[\d].*IMQ_FLEET_KEY_FILE.*signatures to 'off'/);
        // This process proves that every heartbeat arrives, and that the relay lets it use them.
        const [trusting] = await listen({ signatures: 'off' });

        await hears(trusting, Object.keys(all));
        await catchUp(programs, Object.keys(all).length);
        for (const program of programs) {
            const warnings = program.events.filter(({ code }) => code === 'untrustedHeartbeat');

            expect([added(program), warnings.length]).toEqual([Object.keys(TRUSTED), 1]);
            expect((await program.call('servers')).stats.ignored.untrusted).toBeGreaterThan(1);
        }
    });

    it("reach core's manager through the relay, unless an outsider sent them over IPv6", async () => {
        const { ipv6, outsider } = UNTRUSTED;
        const [core] = await fixture.lan.listen([SERVICES], {}, CORE);
        // A passive process gets no unicasts of its own.
        const [ours] = await listen({});
        const [trusting] = await listen({ passive: true, signatures: 'off' });

        announce({ ipv6, outsider, routed: TRUSTED.routed });
        await hears(trusting, ['ipv6', 'outsider', 'routed']);
        await catchUp([trusting], 3);
        await core.waitForEvents(2, isAdd);
        expect([added(core), added(ours)]).toEqual([['outsider', 'routed'], ['routed']]);
    });

    it('are not needed by an outside broker that signs, even if the relay has no key', async () => {
        await listen({});
        const [verifying] = await listen({ keyFile, passive: true });

        for (const [id, to] of Object.entries({ v4: PUBLIC, v6: `[${IPV6}]` })) {
            const broker = { host: `${id}.example.com`, id, interval: 0.1, keyFile, port: 6379 };

            fixture.lan.run(FAR, 'announce-process.js', { ...broker, destinations: [to] });
        }
        expect(await hears(verifying, ['v4', 'v6'])).toBe(true);
    });

    it("don't get an outsider a connection from doctor or the drain, which say why", async () => {
        const config = ['--requirepass', 'secret'];
        const outsider = await fixture.redis(FAR, { module: null });
        const connections = async () =>
            /total_connections_received:(\d+)/.exec(await outsider.call('INFO', 'stats'))[1];
        const before = await connections();
        const within = fixture.lan.within(SERVICES);

        await fixture.redis(SERVICES, { config, module: null });
        announce({ outsider: UNTRUSTED.outsider }, 6379);
        const drain = new LoggedProcess(
            [modulePath('imq-announcer'), 'drain', '--password', 'secret', '--timeout', '3'],
            { within },
        );

        await drain.logged(/198\.51\.100\.4:6379.*was ignored/);
        // While the drain holds the port, it can take all of doctor's wait to start relaying.
        await drain.exited;
        const { code, stdout } = await runCli(['doctor', '--json', '--wait', '2'], {
            env: { REDIS_PASSWORD: 'secret' },
            within,
        });

        expect([code, JSON.parse(stdout).first.code]).toEqual([1, 'untrustedHeartbeat']);
        expect(await connections()).toBe(before);
    });

    it('only count through the relay on the network that `address` selects', async () => {
        fixture.lan.plug(SERVICES, 1);
        const [first, second] = [{ address: '10.77.0.255' }, { address: '10.77.1.255' }];
        const programs = await listen(first, first, second, { ...first, passive: true });

        announce({
            first: [NEIGHBOR, '10.77.0.2', PRIVATE, '10.77.0.2'],
            second: [FAR, FAR_PRIVATE, '10.77.1.1', FAR_PRIVATE],
        });
        // One broker is on both networks, and sends the same heartbeat to each.
        fixture.lan.run(ROUTER, 'announce-process.js', {
            destinations: [PRIVATE, '10.77.1.1'],
            host: '10.77.0.3',
            id: 'both',
            interval: 0.5,
            port: 6379,
        });
        const expected = ['first', 'first', 'second', 'first'].map(id => ['both', id]);

        await Promise.all(programs.map((program, index) => hears(program, expected[index])));
        await catchUp(programs, 3);
        expect(programs.map(added)).toEqual(expected);
    });

    it('only count for a loopback broker on its own host', async () => {
        const programs = await listen({}, { signatures: 'off' }, { passive: true });

        announce({
            broadcast: [NEIGHBOR, '10.77.0.2', '255.255.255.255', '127.0.0.1'],
            unicast: [NEIGHBOR, '10.77.0.2', PRIVATE, 'localhost'],
            ownBroadcast: [SERVICES, PRIVATE, '255.255.255.255', '127.0.0.1'],
            ownUnicast: [SERVICES, PRIVATE, PRIVATE, 'localhost'],
        });
        const own = ['ownBroadcast', 'ownUnicast'];

        await Promise.all(programs.map(program => hears(program, own)));
        await Promise.all(programs.map(program => logged(program, 'remoteLoopback')));
        await catchUp(programs, 4);
        expect(programs.map(added)).toEqual([own, own, own]);
    });

    it('for a loopback broker stay on its host, whichever announcer sends them', async () => {
        const [near, far] = await Promise.all([SERVICES, NEIGHBOR].map(fixture.recorder));
        const broker = { host: '127.0.0.1', id: 'library', interval: 0.1, port: 1 };

        await fixture.redis(SERVICES, { module: null });
        await fixture.sidecar(SERVICES, ['broadcast', '--advertise', '127.0.0.1']);
        const announcer = fixture.lan.run(SERVICES, 'announce-process.js', broker);

        await Promise.all(['127.0.0.1:1', '127.0.0.1:6379'].map(address => near.up({ address })));
        await announcer.end();
        await near.down({ id: 'library' });
        // Anything that they had sent to the neighbor would arrive before this.
        announce({ last: [SERVICES, PRIVATE, '255.255.255.255', PRIVATE] });
        await far.up({ id: 'last' });
        expect(far.datagrams.filter(({ id }) => id !== 'last')).toEqual([]);
    });
});
