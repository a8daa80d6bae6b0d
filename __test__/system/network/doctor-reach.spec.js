'use strict';

// Host 1 runs two brokers and `doctor`. A firewall cuts host 2 off from one of them.

const { execFileSync } = require('node:child_process');

const { CommandProcess } = require('../../../harness/command-process.js');
const { waitFor } = require('../../../harness/wait.js');
const { RedisProcess } = require('../../support/broker.js');
const { runCli } = require('../../support/cli.js');
const { Lan, describeHosts } = require('../../support/lan.js');

const SCRIPT = require.resolve('../../support/fixtures/party-process.js');
const QUEUES = { consumer: 'Заказы', sender: 'Shop', subscriber: 'News' };

describeHosts("doctor, when one host can't reach one broker,", () => {
    let lan;
    let parties = [];
    let servers = [];

    beforeAll(() => void (lan = new Lan(2)));
    afterAll(async () => {
        await Promise.all([...parties.map(it => it.kill()), ...servers.map(it => it.close())]);
        await lan?.close();
    });

    it('names each process and the broker that it misses', async () => {
        const options = { config: ['--protected-mode', 'no'], module: null, within: lan.within(1) };

        servers = await Promise.all([1, 2].map(() => RedisProcess.start(options)));
        const brokers = servers.map(({ port }) => `10.77.0.1:${port}`);
        const doctor = async () => {
            const { stdout } = await runCli(
                ['doctor', '--json', '--brokers', brokers.join()],
                options,
            );
            const { findings, reach } = JSON.parse(stdout);
            const about = findings.filter(({ subject }) => !brokers.includes(subject));

            return { findings: about.map(it => `${it.level} ${it.subject} ${it.message}`), reach };
        };

        parties = Object.entries(QUEUES).map(
            ([role, name]) =>
                new CommandProcess(SCRIPT, { brokers, name, role }, { within: lan.within(2) }),
        );
        await Promise.all(parties.map(party => party.call('start')));
        expect(await doctor()).toEqual({ findings: [], reach: [] });

        const [command, ...args] = lan.within(2);
        const chain = 'add chain ip imq output { type filter hook output priority 0; }';
        const rule = `add rule ip imq output tcp dport ${servers[1].port} drop`;

        execFileSync(command, [...args, 'nft', `add table ip imq; ${chain}; ${rule}`]);
        await waitFor(
            async () => /:reader.* idle=[5-9] /.test(await servers[1].call('CLIENT', 'LIST')),
            20_000,
        );
        const { findings, reach } = await doctor();
        const [consumer, sender, subscriber] = parties.map(({ pid }) => `pid:${pid}:host:\\S+`);

        expect(findings).toEqual(
            [
                `error ${subscriber} subscribes to events, but not on ${brokers[1]}`,
                `warning Заказы has consumers that are not reading from ${brokers[1]}: ${consumer}`,
                `warning ${sender} does not reach ${brokers[1]}`,
            ].map(pattern => expect.stringMatching(`^${pattern}$`)),
        );
        expect(reach).toMatchObject(
            parties.map(() => ({ misses: [brokers[1]], reaches: [brokers[0]] })),
        );
    }, 90_000);
});
