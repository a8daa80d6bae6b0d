'use strict';

const { execFileSync } = require('node:child_process');

const { runCli } = require('../../support/cli.js');
const { counterReaches, fleetOf, isRelayFailed } = require('../../support/events.js');
const { Lan, describeHosts } = require('../../support/lan.js');
const { readSource } = require('../../support/repository.js');

const BROKERS = { brokers: 3, host: '10.77.0.1', port: 6379, id: 'broker', interval: 0.2 };
/** Six seconds' worth of heartbeats, which is twice as long as the warning takes. */
const HEARTBEATS = 90;

const chain = (type, hook, rule) =>
    `add chain inet filter ${hook} { type ${type} hook ${hook} priority 0; }; ` +
    `add rule inet filter ${hook} ${rule}`;
const OWN_HOSTS_ONLY = chain('filter', 'input', 'udp dport 63000 ip saddr != 10.77.0.0/24 drop');
const [, DOCUMENTED_RULE] = /^sudo nft (.*)/m.exec(readSource('docs/discovery.md'));

/** Runs a test with one of our processes, on a host that has these rules and receives unicasts. */
async function behindFirewall(rules, test) {
    const lan = new Lan(2);

    try {
        const [command, ...args] = lan.within(2);

        execFileSync(command, [...args, 'nft', ['add table inet filter', ...rules].join('; ')]);
        const [ours] = await lan.listen([2], {});

        lan.run(1, 'announce-process.js', { ...BROKERS, destinations: ['10.77.0.2'] });
        await test({ lan, ours });
    } finally {
        await lan.close();
    }
}

describeHosts('the relay behind a firewall', () => {
    it.concurrent.each([
        ['only allows the local network', [OWN_HOSTS_ONLY]],
        [
            'allows 127.0.0.1 too',
            [OWN_HOSTS_ONLY, 'insert rule inet filter input ip saddr 127.0.0.1 accept'],
        ],
        [
            'refuses to send the copies',
            [chain('filter', 'output', 'ip saddr 127.255.255.254 drop')],
        ],
    ])('warns once, and keeps relaying, if it %s', (_, rules) =>
        behindFirewall(rules, async ({ lan, ours }) => {
            // A local broker's heartbeats use the relay's group, but say nothing about its copies.
            const local = { host: '127.0.0.1', port: 6379, destinations: ['127.255.255.255'] };

            lan.run(2, 'announce-process.js', local);
            await lan.listen([2], {}, { script: 'core-listen-process.js' });
            const { message } = await ours.waitForEvent(isRelayFailed);

            expect(message).toContain('allow 63000/udp on the loopback interface');
            await counterReaches(ours, 'relayed', HEARTBEATS);
            expect(ours.events.filter(isRelayFailed)).toHaveLength(1);
        }),
    );

    it.concurrent.each([
        ['has the rule from discovery.md', [OWN_HOSTS_ONLY, DOCUMENTED_RULE]],
        ["rewrites the copies' source", [chain('nat', 'postrouting', 'masquerade random')]],
        ['rewrites it to 127.0.0.1', [chain('nat', 'postrouting', 'oif lo snat ip to 127.0.0.1')]],
    ])('works without a warning if it %s', (_, rules) =>
        behindFirewall(rules, async ({ lan, ours }) => {
            const [neighbor] = await lan.listen([2], { passive: true });

            await counterReaches(ours, 'relayed', HEARTBEATS);
            expect(await fleetOf(neighbor)).toHaveLength(BROKERS.brokers);
            expect(ours.events.filter(isRelayFailed)).toEqual([]);
        }),
    );

    it.concurrent('makes doctor name the loopback interface', () =>
        behindFirewall([OWN_HOSTS_ONLY], async ({ lan }) => {
            const options = { env: { KUBERNETES_SERVICE_HOST: '' }, within: lan.within(2) };
            const { stdout } = await runCli(['doctor', '--json', '--wait', 4], options);

            expect(JSON.parse(stdout).first).toMatchObject({
                code: 'noBrokersFound',
                fix: expect.stringContaining('loopback interface'),
            });
        }));
});
