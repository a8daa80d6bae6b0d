'use strict';

const { SandboxedCli } = require('../../../support/simulated-fleet/cli.js');
const { createFakeBinding } = require('../../../support/fake-binding.js');

it.each([
    ['imq-broker', 'SIGINT', ''],
    ['imq-broker', 'SIGTERM', ''],
    ['blue', 'SIGHUP', '--name blue'],
])('announces servers as %s until %s', async (name, signal, args) => {
    const addon = createFakeBinding();
    const cli = new SandboxedCli(
        `announce 127.0.0.1:1 10.0.0.1:2 --key-file keys --port 9 ${args}`,
        { addon },
    );
    const [local, remote] = addon.announcers;

    local.logs('warn', 'announceFailed', 'bad').wake();
    remote.logs('error', 'announceFailed', 'worse').wake();
    expect(await cli.finish()).toEqual({
        stderr: expect.stringMatching(/bad.*\n.*worse/),
        stdout: 'Announcing 127.0.0.1:1, 10.0.0.1:2 until you press Ctrl+C\n',
    });
    expect([local.options, remote.options]).toMatchObject([
        { destinations: ['255.255.255.255:9'], keyFile: expect.stringMatching(/keys$/), name },
        { destinations: ['255.255.255.255:9'], host: '10.0.0.1', port: 2 },
    ]);
    expect(local.calls).toEqual([]);

    cli.process.emit(signal);
    expect((await cli.finish()).code).toBeUndefined();
    expect([...local.calls, ...remote.calls]).toEqual(['stop', 'stop']);
    addon.announcers.forEach(announcer => announcer.logs('info', 'announceStopped', '').wake());
    expect((await cli.finish()).code).toBe(0);
});
