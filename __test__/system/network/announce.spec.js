'use strict';

const { RunningCli } = require('../../support/cli.js');
const { Lan, describeHosts } = require('../../support/lan.js');

describeHosts('the announce command', () => {
    it("doesn't announce loopback addresses to other hosts", async () => {
        const lan = new Lan(2);
        const here = ['LOCALHOST:1', 'localhost.:2', '[::1]:3', '[::ffff:127.0.0.1]:4'];
        const [neighbor] = await lan.listen([2], { port: 63_000 });
        const command = new RunningCli(['announce', ...here, '10.77.0.1:5'], {
            within: lan.within(1),
        });
        try {
            await neighbor.waitForEvent(({ event }) => event === 'add');
            const { servers } = await neighbor.call('servers');
            expect(servers.map(({ port }) => port)).toEqual([5]);
        } finally {
            await command.close();
            await lan.close();
        }
    });
});
