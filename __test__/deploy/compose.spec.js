'use strict';

// No Docker engine runs here. Compose resolves its file, and the commands run on hosts of a `Lan`.

const { execFileSync } = require('node:child_process');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { basename, join } = require('node:path');

const { modulePath } = require('../helpers/broker.js');
const { Lan, describeHosts } = require('../helpers/lan.js');
const { LoggedProcess } = require('../helpers/logged-process.js');
const { ROOT } = require('../helpers/run-node.js');

describeHosts('compose.yaml', () => {
    const processes = [];
    let directory, lan;

    beforeAll(() => {
        lan = new Lan(4);
        directory = mkdtempSync(join(tmpdir(), 'imqueue-compose-'));
        writeFileSync(join(directory, 'keys'), 'the-key-of-this-fleet');
    });

    afterAll(async () => {
        await Promise.all(processes.map(child => child.kill()));
        await lan.close();
        rmSync(directory, { recursive: true });
    });

    function start(host, { command, environment }) {
        const line = command.map(word =>
            word.endsWith('.so') ? modulePath(basename(word)) : word.replace('>/proc/1/fd/1', ''),
        );
        const env = {
            ...environment,
            IMQ_FLEET_KEY_FILE: environment.IMQ_FLEET_KEY_FILE.replace('/run/secrets', directory),
            PATH: `${ROOT}/dist:${process.env.PATH}`,
        };

        processes.push(
            new LoggedProcess(line, { env, within: [...lan.within(host), 'env', '-C', ROOT] }),
        );
        return processes.at(-1);
    }

    it('answers the example client, and drains a broker', async () => {
        const config = execFileSync('docker-compose', ['config', '--format=json'], {
            cwd: join(ROOT, 'deploy/docker'),
            env: { ...process.env, REDIS_PASSWORD: 'secret' },
        });
        const { broker, client, service } = JSON.parse(config).services;
        const query = (host, ...args) =>
            start(host, { ...broker, command: ['redis-cli', '-a', 'secret', ...args] });
        const packet = '{"id":"1","from":"test","message":1}';

        await Promise.all([1, 2].map(host => start(host, broker).logged('announced at')));
        start(3, service);
        await start(4, client).logged('2 * 21 = 42');

        await query(1, 'LPUSH', 'imq:Idle', packet).exited;
        await start(1, { ...broker, ...broker.pre_stop[0] }).exited;
        await query(2, 'RPOP', 'imq:Idle').logged(packet);
    }, 90_000);
});
