'use strict';

// Runs each Redis configuration that we ship or document, straight from its file.
// chart.spec.js does the same for the Helm chart.

const { execFileSync } = require('node:child_process');
const { dirname, join } = require('node:path');
const { parse } = require('yaml');

const { silentLogger, times } = require('../../../harness/helpers.js');
const { core } = require('../../../harness/imqueue.js');
const { waitFor } = require('../../../harness/wait.js');
const { RustUDPClusterManager } = require('../../../index.js');
const { findServer } = require('../../../lib/testing/find-server.js');
const { ROOT, readSource } = require('../../support/repository.js');
const { exit, fill, ids, message, numbers, testFleet } = require('../broker/drain/fleet.js');
const { callAs, expectLocked } = require('../../support/access.js');
const { runCli } = require('../../support/cli.js');
const { LoggedProcess } = require('../../support/logged-process.js');
const { freePort } = require('../../support/ports.js');
const {
    DOCS_USERS,
    FILE_USERS,
    SERVICE,
    SETUPS,
    describeWithServers,
    file,
    inAclFile,
    inConfig,
    start,
} = require('./users.js');

describe('an anonymous FLUSHALL', () => {
    const requirepass = ['--requirepass', 'secret'];

    for (const [name, config] of Object.entries({
        requirepass,
        'the users of docs/acl.md': inConfig(DOCS_USERS),
        'users.acl': inAclFile(FILE_USERS),
        'requirepass and users.acl': [...requirepass, ...inAclFile(FILE_USERS)],
    })) {
        testFleet(`fails with ${name}`, async fleet => {
            await expectLocked(await fleet.broker({ announcer: null, config, setup: ['QUIT'] }));
        });
    }

    testFleet('fails after the documented Debian setup', async fleet => {
        const broker = await fleet.broker({ announcer: null });
        const [, settings] = /^CONFIG SET (.*)/m.exec(readSource('docs/brokers.md'));
        const words = settings.replace('$(cat password)', 'secret').replace('""', '').split(' ');

        await broker.call('CONFIG', 'SET', ...words);
        await expectLocked(broker);
    });
});

function testUsers({ config, name, server }) {
    testFleet(`${name} allow services and doctor, but reject dangerous commands`, async fleet => {
        const broker = await start(fleet, { config, server });
        const settings = JSON.stringify({ brokers: [broker.address], queue: SERVICE });
        const features = fleet.keep(
            new LoggedProcess([
                process.execPath,
                require.resolve('../../support/fixtures/features-process.js'),
                settings,
            ]),
        );
        const env = { REDIS_USERNAME: SERVICE.username, REDIS_PASSWORD: SERVICE.password };
        const announcer = { username: 'announcer', password: 'ANNOUNCER_PASSWORD' };
        const asService = (...command) => callAs(broker, SERVICE, ...command);

        expect(await features.logged(/^\[/)).toMatchObject({ text: '[]' });
        expect(
            await runCli(['doctor', '--at-least-once', '--no-queues', broker.address], { env }),
        ).toMatchObject({ code: 0 });
        expect(await asService('LPUSH', 'imq-job:Mail', 'job')).toBe(1);
        expect(await asService('EXISTS', 'imqueue-broker:leaving', 'imqueue-broker:drained')).toBe(
            0,
        );

        // If this were allowed, the announcer would restore the element to billing:Payments.
        await expect(
            asService('LPUSH', 'imqueue-broker:drain:1:billing:Payments', 'forged'),
        ).rejects.toThrow('NOPERM');
        // Redis only checks the first STORE key, but writes to the last.
        await expect(
            asService(...'GEORADIUS imq:A 0 0 1 km STORE imq:B STORE billing:Payments'.split(' ')),
        ).rejects.toThrow('NOPERM');
        await expect(asService('CLIENT', 'KILL', 'ID', 1)).rejects.toThrow('NOPERM');
        await expect(asService('FLUSHALL')).rejects.toThrow('NOPERM');
        await expect(callAs(broker, announcer, 'FLUSHALL')).rejects.toThrow('NOPERM');
        await expectLocked(broker);
    });

    testFleet(`${name} let a service store a dead letter's reason, and delete it`, async fleet => {
        const broker = await start(fleet, { announcer: null, config, server });
        const logger = silentLogger;
        const manager = new RustUDPClusterManager({
            atLeastOnce: true,
            brokers: [broker.address],
            logger,
        });
        const options = { ...SERVICE, clusterManagers: [manager], logger, watcherCheckDelay: 100 };
        const queue = new core.ClusteredRedisQueue('A', options);
        const reasons = () => broker.call('HLEN', 'imq:A:dead-letters:reasons');

        fleet.keep({ close: () => queue.destroy().then(() => manager.destroy()) });
        await queue
            .on('error', () => {})
            .on('message', () => {})
            .start();
        await broker.call('LPUSH', 'imq:A', 'bad', 'worse');
        await waitFor(async () => (await reasons()) === 2, 20_000);
        await broker.call('RPOP', 'imq:A:dead-letters');
        await waitFor(async () => (await reasons()) === 1, 20_000);
    });

    testFleet(`${name} allow a drain and the recovery of staged messages`, async fleet => {
        const [from, to] = await Promise.all(
            ['sidecar', 'module'].map(announcer => start(fleet, { announcer, config, server })),
        );

        await fill(from, 10, { key: 'imqueue-broker:drain:1:imq:A' });
        await fill(to, 10, { key: 'imqueue-broker:drain:1:imq:B' });
        await from.call('ZADD', 'imq:A:delayed', Date.now() + 60_000, message(0));
        await from.sidecar.logged('messages are back in their queues');
        await to.logged('messages are back in their queues');
        const result = await fleet.drain(from);

        expect(result).toEqual(exit(0));
        expect(result.log).not.toMatch('WARN');
        expect([await ids(to, 'imq:A'), await ids(to, 'imq:B')]).toEqual([
            numbers(10),
            numbers(10),
        ]);
        expect(await to.call('ZCARD', 'imq:A:delayed')).toBe(1);
        expect([await from.call('ACL', 'LOG'), await to.call('ACL', 'LOG')]).toEqual([[], []]);
    });

    testFleet(`${name} hide other prefixes' messages during a drain`, async fleet => {
        const [from, to] = await Promise.all(times(2, () => start(fleet, { config, server })));
        const stagedKeys = () => from.call('KEYS', 'imqueue-broker:drain:*');

        await from.call('ZADD', 'billing:Payments:delayed', Date.now() + 600_000, message(0));
        // This holds up the drain once it has staged the message.
        await to.call('CLIENT', 'PAUSE', 60_000, 'WRITE');
        fleet.drain(from);
        const key = await waitFor(async () => (await stagedKeys())[0], 60_000);
        const read = ['ZRANGEBYSCORE', key, '-inf', '+inf'];

        expect(await from.call(...read)).toEqual([message(0)]);
        await expect(callAs(from, SERVICE, ...read)).rejects.toThrow('NOPERM');
        await expect(
            callAs(from, SERVICE, 'EVAL', 'return redis.call(unpack(ARGV))', 0, ...read),
        ).rejects.toThrow(/can't access|permissions/);
    });

    // Redis replays transactions from its AOF with the default user's permissions.
    testFleet(`${name} don't lose scripted writes on restart`, async fleet => {
        const options = { announcer: null, config: [...config, '--appendonly', 'yes'], server };
        const broker = await start(fleet, options);
        const script = 'for i = 1, 2 do redis.call("LPUSH", KEYS[1], i) end';

        await callAs(broker, SERVICE, 'EVAL', script, 1, 'imq:A');
        await broker.stop();
        const restarted = await start(fleet, { ...options, dir: broker.dir });

        expect(await restarted.call('LLEN', 'imq:A')).toBe(2);
    });
}

// Jest only runs tests concurrently if they're in the same block.
describeWithServers('the ACL users', () => {
    SETUPS.forEach(testUsers);

    for (const [name, users] of Object.entries({
        'docs/acl.md': DOCS_USERS,
        'users.acl': FILE_USERS,
    })) {
        testFleet(`in ${name} keep services from faking a drain`, async fleet => {
            const broker = await start(fleet, { announcer: null, config: inAclFile(users) });

            for (const key of ['imqueue-broker:leaving', 'imqueue-broker:drained']) {
                await expect(callAs(broker, SERVICE, 'SET', key, 1)).rejects.toThrow('NOPERM');
            }
        });
    }

    for (const [REDIS_USERNAME, REDIS_PASSWORD] of [
        ['dashboard', 'DASHBOARD_PASSWORD'],
        ['imqueue', 'PASSWORD'],
    ]) {
        testFleet(
            `in users.acl let ${REDIS_USERNAME} count queued and staged messages`,
            async fleet => {
                const broker = await start(fleet, {
                    announcer: null,
                    config: inAclFile(FILE_USERS),
                });
                const env = { REDIS_USERNAME, REDIS_PASSWORD };

                await fill(broker, 4, { key: 'imq:Orders' });
                await fill(broker, 3, { key: 'imqueue-broker:drain:1:imq:Orders' });
                const { stdout } = await runCli(['queues', '--brokers', broker.address], { env });

                expect(stdout).toMatch(/^Orders +\S+ +7 /m);
            },
        );
    }
});

describe('the broker image', () => {
    const ENTRY_POINT = join(ROOT, 'deploy/docker/drain-on-stop.sh');
    const stub = file('docker-entrypoint.sh', '#!/bin/sh\nshift; exec "$SERVER" "$@"\n');
    const env = { PATH: `${dirname(stub)}:${process.env.PATH}`, SERVER: findServer() };

    it('requires the password from compose.yaml, and keeps it out of `ps`', async () => {
        const password = `secret-${process.pid}`;
        const compose = readSource('deploy/docker/compose.yaml').replaceAll(
            '${REDIS_PASSWORD}',
            password,
        );
        const { command, environment } = parse(compose, { merge: true }).services.broker;
        const port = await freePort();
        const local = `--bind 127.0.0.1 --port ${port} --dir ${dirname(stub)}`;
        const line = `exec ${ENTRY_POINT} ${command.replace(/--loadmodule \S+/, local)}`;
        // Use a new process group, so that one signal kills both the script and Redis.
        const broker = new LoggedProcess(['setsid', 'sh', '-c', line], {
            env: { ...env, ...environment },
        });

        try {
            await broker.logged('Ready to accept connections');
            await expectLocked({ port }, password);
        } finally {
            process.kill(-broker.pid, 'SIGKILL');
        }
    });

    it("doesn't start without a password", () => {
        const options = { env: { ...env, SERVER: 'true' }, stdio: 'pipe' };

        expect(() => execFileSync(ENTRY_POINT, ['redis-server'], options)).toThrow(
            'IMQ_ANNOUNCER_PASSWORD',
        );
    });
});
