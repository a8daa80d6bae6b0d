'use strict';

const { execFileSync, spawnSync } = require('node:child_process');

const { Lan, describeHosts } = require('../helpers/lan.js');
const { counterReaches } = require('../helpers/events.js');
const { skipIf } = require('../helpers/skip-if.js');

const [ANNOUNCING, LISTENING] = [1, 2];
const BROKER = {
    host: '10.77.0.1',
    port: 6379,
    id: 'broker',
    interval: 0.05,
    destinations: ['10.77.0.2'],
};

const noNft = spawnSync('nft', ['--version']).status !== 0 && 'needs nftables';

/** A full table makes a node drop everybody's connections, and an entry stays for half a minute. */
describeHosts("a node's connection table", () => {
    let lan;

    beforeEach(() => {
        lan = new Lan(2);
    });

    afterEach(() => lan?.close());

    function run(host, ...command) {
        const [program, ...args] = [...lan.within(host), ...command];
        return execFileSync(program, args, { encoding: 'utf8' });
    }

    skipIf(noNft, it)(
        'should have eight entries for a broker that announces by unicast',
        async () => {
            // A rule that asks for the state of a connection switches the table on.
            run(LISTENING, 'nft', 'add table ip imq');
            run(LISTENING, 'nft', 'add chain ip imq input { type filter hook input priority 0; }');
            run(LISTENING, 'nft', 'add rule ip imq input ct state new accept');
            const [program] = await lan.listen([LISTENING]);
            lan.run(ANNOUNCING, 'announce-process.js', BROKER);
            await counterReaches(program, 'datagrams', 30);

            const entries = run(LISTENING, 'cat', '/proc/sys/net/netfilter/nf_conntrack_count');
            expect(Number(entries)).toBe(8);
        },
    );
});
