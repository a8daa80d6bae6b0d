'use strict';

// See monitoring/doctor.spec.js for single-host faults.

const { execFileSync } = require('node:child_process');

const { RedisProcess } = require('../../support/broker.js');
const { runCli } = require('../../support/cli.js');
const { isAnnounced } = require('../../support/events.js');
const { Lan, describeHosts } = require('../../support/lan.js');
const { WallClock } = require('../../support/wall-clock.js');

const POD = { KUBERNETES_SERVICE_HOST: '10.96.0.1' };

describeHosts('doctor with a broker on another host', () => {
    const brokers = [];
    let clock, lan;
    let nextPort = 63_100;

    beforeAll(() => {
        lan = new Lan(2);
        clock = new WallClock();
        clock.step(3600);
    });

    afterAll(async () => {
        await Promise.all(brokers.map(broker => broker.close()));
        await lan?.close();
        clock?.close();
    });

    function drop(match) {
        const chain = 'add chain ip imq input { type filter hook input priority 0; }';
        const [command, ...args] = lan.within(1);
        execFileSync(command, [
            ...args,
            'nft',
            `add table ip imq; ${chain}; add rule ip imq input ${match} drop`,
        ]);
    }
    const dropUdp = port => drop(`udp dport ${port}`);
    const hold = port =>
        lan
            .run(1, 'idle-socket-process.js', { port })
            .waitForEvent(({ event }) => event === 'bound');

    it.concurrent.each([
        ['noBrokersFound', /announce HOST:PORT.*firewall/, { inject: dropUdp }],
        ['noBrokersFound', /label.*NetworkPolicy/, { inject: dropUdp, env: POD }],
        ['timeout', /firewall/, { inject: (_, { port }) => drop(`tcp sport ${port}`) }],
        ['portHeld', /lsof/, { inject: hold }],
        ['remoteLoopback', /SELECTED_INTERFACES/, { host: '127.0.0.1' }],
        ['wrongAddress', /SELECTED_INTERFACES/, { host: '10.77.0.1' }],
        ['unknownHost', /IP address/, { host: 'redis.example.com' }],
        ['protected', /requirepass/, { redis: ['--protected-mode', 'yes'] }],
        ['refused', /bind/, { redis: ['--bind', '127.0.0.1'] }],
        ['hashTagMissing', /--prefix/, { redis: ['--cluster-enabled', 'yes'] }],
        [
            'clockSkew',
            /NTP/,
            { isSkewed: true, exit: 0, redis: ['--notify-keyspace-events', 'Ex'] },
        ],
    ])('reports %s first, with a fix that matches %s', async (code, fix, fault) => {
        const { env, exit = 1, host = '10.77.0.2', isSkewed, inject, redis = [] } = fault;
        const port = nextPort++;
        const broker = await RedisProcess.start({
            config: ['--protected-mode', 'no', ...redis],
            env: isSkewed ? clock.env : {},
            module: null,
            within: lan.within(2),
        });
        brokers.push(broker);
        const heartbeat = { destinations: [`10.77.0.255:${port}`], host, port: broker.port };
        await lan.run(2, 'announce-process.js', heartbeat).waitForEvent(isAnnounced);
        await inject?.(port, broker);

        const options = { env: { KUBERNETES_SERVICE_HOST: '', ...env }, within: lan.within(1) };
        const result = await runCli(['doctor', '--json', '--port', port, '--wait', 4], options);
        expect(JSON.parse(result.stdout).first).toMatchObject({
            code,
            fix: expect.stringMatching(fix),
        });
        expect(result.code).toBe(exit);
    });
});
