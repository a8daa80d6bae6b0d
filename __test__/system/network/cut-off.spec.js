'use strict';

// A host whose network drops every packet for a while. TCP keeps retransmitting, so its messages
// survive as long as we keep their connections open. A proxy can't imitate that, since it would
// acknowledge them.

const { execFileSync } = require('node:child_process');

const { times } = require('../../../harness/helpers.js');
const { poll, sleep, waitFor } = require('../../../harness/wait.js');
const { createFixture } = require('../../support/lan-fixture.js');
const { describeHosts } = require('../../support/lan.js');

const [BROKERS, CUT_OFF, HEALTHY] = [1, 2, 3];
const PORTS = [6379, 6380, 6381];

/** TCP retransmits after about 6.4 s and then 13 s, so old connections stay silent for 6 s more. */
const OUTAGE_MS = 7000;

describeHosts('a host that is cut off from every broker', () => {
    const fixture = createFixture(3, { module: null });

    it.each([
        ['every packet is dropped', 'ip', {}],
        ['only TCP is dropped, so heartbeats still arrive', 'tcp', {}],
        ['the outage and the backoff each outlast sendTimeout', 'ip', { sendTimeout: 1000 }],
    ])(
        'loses and repeats nothing, in either direction, if %s',
        async (_, protocol, routing) => {
            const peers = await startPeers(routing);
            const onBoth = command => Promise.all(peers.map(peer => peer.call(command)));
            const flow = async () => {
                const [{ sent }] = await onBoth('report');

                await waitFor(
                    async () => (await onBoth('report'))[0].sent > sent + 50,
                    10_000,
                    100,
                );
            };
            const problems = async () => {
                const [cutOff, healthy] = await onBoth('report');

                return { from: problemsOf(cutOff, healthy), to: problemsOf(healthy, cutOff) };
            };

            await onBoth('startTraffic');
            await flow();
            await dropPackets(protocol);
            await flow();
            await onBoth('stopTraffic');
            const isClean = ({ from, to }) => from.length + to.length === 0;

            expect(await poll(problems, isClean, 25_000, 100)).toEqual({ from: [], to: [] });
        },
        90_000,
    );

    /** Starts the brokers and both peers, and waits until the peers use every broker. */
    async function startPeers(routing) {
        const { lan } = fixture;
        const servers = await Promise.all(PORTS.map(port => fixture.redis(BROKERS, { port })));
        const fleet = { brokers: PORTS.length, host: `10.77.0.${BROKERS}`, port: PORTS[0] };

        lan.run(BROKERS, 'announce-process.js', { ...fleet, id: 'broker', interval: 0.2 });
        const peers = [
            lan.run(CUT_OFF, 'cut-off-process.js', { name: 'CutOff', peer: 'Healthy', routing }),
            lan.run(HEALTHY, 'cut-off-process.js', { name: 'Healthy', peer: 'CutOff' }),
        ];

        await Promise.all(peers.map(peer => peer.waitForEvent(({ event }) => event === 'started')));
        for (const redis of servers) {
            const count = async role => (await redis.call('CLIENT', 'LIST')).split(role).length - 1;

            // Each peer reads jobs, calls and replies.
            await waitFor(async () => (await count(':reader:')) === 6, 10_000, 50);
            await waitFor(async () => (await count(':subscription:')) === 2, 10_000, 50);
        }
        return peers;
    }

    /** Drops packets where they arrive, so that their senders get no error. */
    async function dropPackets(protocol) {
        const match = protocol === 'tcp' ? 'meta l4proto tcp' : '';
        const nft = (host, rules) => {
            const [command, ...args] = fixture.lan.within(host);

            execFileSync(command, [...args, 'nft', rules]);
        };
        const drop = source =>
            'add table ip outage; ' +
            'add chain ip outage input { type filter hook input priority 0; }; ' +
            `add rule ip outage input ip saddr 10.77.0.${source} ${match} drop`;

        nft(BROKERS, drop(CUT_OFF));
        nft(CUT_OFF, drop(BROKERS));
        await sleep(OUTAGE_MS);
        [BROKERS, CUT_OFF].forEach(host => nft(host, 'delete table ip outage'));
    }
});

/** Describes what went wrong with one peer's messages, given both peers' reports. */
function problemsOf(sender, receiver) {
    const arrivals = { ...receiver.received, replies: sender.received.replies };
    const counts = Object.entries(arrivals).flatMap(([kind, numbers]) => {
        const distinct = new Set(numbers);
        const lost = times(sender.sent, number => number).filter(number => !distinct.has(number));
        const repeated = numbers.length - distinct.size;

        return [
            lost.length > 0 && `${lost.length} of ${sender.sent} ${kind} are lost`,
            repeated > 0 && `${repeated} ${kind} are repeated`,
        ];
    });

    return [...counts.filter(Boolean), ...sender.failures];
}
