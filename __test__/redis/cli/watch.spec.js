'use strict';

const { Announcer } = require('../../../index.js');
const { startFleet } = require('../../../testing/index.js');
const { RunningCli, runCli } = require('../../helpers/cli.js');
const { counterReaches } = require('../../helpers/events.js');
const { createLogger } = require('../../helpers/harness.js');
const { Program } = require('../../helpers/program.js');
const { onLinux } = require('../../helpers/skip-if.js');
const { freePort } = require('../../helpers/udp.js');

describe('watch', () => {
    const things = [];
    let announcer;
    let broker;
    let fleet;
    let port;

    beforeEach(async () => {
        fleet = await startFleet({ brokers: 0 });
        broker = await fleet.add({ announce: false });
        // Unicast to a port of its own, where the fleet's manager takes no datagram.
        port = await freePort();
        announcer = new Announcer({
            destinations: [`127.0.0.1:${port}`],
            host: '127.0.0.1',
            interval: 0.5,
            logger: createLogger(),
            port: broker.port,
        });
    });

    afterEach(async () => {
        await announcer.stop();
        await Promise.all(things.splice(0).map(thing => thing.close()));
        await fleet.stop();
    });

    function watch(...args) {
        const command = new RunningCli(['watch', '--port', String(port), ...args]);
        things.push(command);
        return command;
    }

    it('should have a line for each change', async () => {
        const command = watch('--events');
        await announcer.start();
        const { address } = broker;
        await command.logged(new RegExp(` \\+ ${address} \\(imq-broker\\) up$`));
        await broker.kill();
        await command.logged(
            new RegExp(` ~ ${address} \\(imq-broker\\) up: (refuses|closes) conn`),
        );
        await announcer.stop();
        await command.logged(new RegExp(` - ${address} \\(imq-broker\\) lost`));
        expect(await command.end()).toBe(0);
    });

    it('should show a broker that `announce` announces, until that command ends', async () => {
        const command = watch('--events');
        const announce = new RunningCli(['announce', broker.address, '--port', String(port)]);
        things.push(announce);
        await command.logged(/ \+ .* up$/);
        expect(await announce.end()).toBe(0);
        await command.logged(/ leaving$/);
    });

    it('should write the same as JSON', async () => {
        const command = watch('--json');
        await announcer.start();
        expect(JSON.parse((await command.logged(/up/)).text)).toEqual({
            address: broker.address,
            at: expect.stringMatching(/^\d{4}-.*Z$/),
            isRestart: false,
            name: 'imq-broker',
            state: 'up',
        });
    });

    it('should never show a password', async () => {
        await broker.call('CONFIG', 'SET', 'requirepass', 'right');
        await announcer.start();
        const env = { REDIS_PASSWORD: 'secret' };
        const command = new RunningCli(['watch', '--events', '--port', String(port)], { env });
        things.push(command);
        await command.logged(/wrong password/);
        expect(command.lines.join('\n')).not.toContain('secret');
    });

    onLinux('it needs script(1)', it)('should draw a table on a terminal', async () => {
        await announcer.start();
        const line = `timeout -s INT 4 "$NODE" cli/index.js watch --port ${port}`;
        const command = ['script', '--quiet', '--return', '--command', line, '/dev/null'];
        const { stdout } = await runCli([], { command, env: { NODE: process.execPath } });
        expect(stdout).toMatch(new RegExp(`${broker.address} .* up .* ms `));
    });

    it('should take no announcement from a service, even when it is stopped', async () => {
        const options = { aliveTimeoutCorrection: 500, port };
        const service = Program.start('listen-process.js', options);
        things.push({ close: () => service.kill() });
        await announcer.start();
        await service.line(({ event }) => event === 'add');
        const command = watch('--events');
        await command.logged(/ \+ /);

        // As by Ctrl+Z.
        command.signal('SIGTSTP');
        const { stats: before } = await service.ask('servers');
        await counterReaches(service, 'ups', before.ups + 6);
        const { stats } = await service.ask('servers');
        expect(stats).toMatchObject({ added: 1, datagrams: stats.ups, removed: 0 });

        command.signal('SIGCONT');
        expect(await command.end()).toBe(0);
        expect(command.lines).toHaveLength(1);
    });
});
