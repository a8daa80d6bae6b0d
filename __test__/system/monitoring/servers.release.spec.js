'use strict';

// Compares `doctor`'s verdict with what real services can do on servers that mimic managed Redis.
// See doctor.spec.js for faults in a previously working fleet.

const { execFile } = require('node:child_process');
const { existsSync, writeFileSync } = require('node:fs');
const { connect } = require('node:net');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { promisify } = require('node:util');

const { SERVERS } = require('../../../scripts/other-servers.js');
const { findServer } = require('../../../lib/testing/find-server.js');
const { freePort } = require('../../support/ports.js');
const { startWorkload } = require('../../../harness/index.js');
const { QUICK_SYNC, replicate } = require('../../support/replication.js');
const { waitFor } = require('../../../harness/wait.js');
const { runCli, scenarios } = require('../../support/cli.js');
const { startFakeTcpServer } = require('../../support/fake-tcp-server.js');
const { LoggedProcess } = require('../../support/logged-process.js');
const { coreVersion } = require('../../../harness/imqueue.js');
const { isOlder } = require('../../../lib/cli/commands/doctor/core.js');
const { CORE_ACL } = require('../../redis/conformance/scenarios/helpers.js');
const { readSource } = require('../../support/repository.js');
const { skipIf } = require('../../support/skip-if.js');

jest.setTimeout(90_000);

/** The `doctor` checks that correspond to a feature. features-process.js uses the same names. */
const FEATURES = ['messages', 'delayed messages', 'events', 'leases'];
const CALLS = ['messages', 'delayed messages', 'leases'];

const LAST_SLOT = 16_383;
const RECOMMENDED = '--notify-keyspace-events Ex --tcp-keepalive 15 --appendonly yes'.split(' ');
const CREDENTIALS = { username: 'app', password: 'secret' };
const ENV = { REDIS_USERNAME: CREDENTIALS.username, REDIS_PASSWORD: CREDENTIALS.password };

const [, DOCUMENTED_ACL] = /^user imqueue on >PASSWORD (.*)/m.exec(readSource('docs/acl.md'));
const PUBLISHED_ACL = `~imq:* &* ${CORE_ACL.join(' ')}`;

const without = rules => ({ acl: `~* &* +@all ${rules}` });
const removed = (...commands) => ({
    args: commands.flatMap(command => ['--rename-command', command, '']),
});

/** Starts Redis with a test user that has the permissions in `acl`. */
async function startRedis({ fleet }, { acl = '~* &* +@all', args = [] } = {}) {
    const user = [
        '--user',
        CREDENTIALS.username,
        'on',
        `>${CREDENTIALS.password}`,
        ...acl.split(' '),
    ];
    return fleet.add({ announce: false, args: [...RECOMMENDED, ...user, ...args] });
}

/** Starts a Redis Cluster node with no slots. */
async function startNode(world) {
    const busPort = String(await freePort());
    const node = await startRedis(world, {
        args: ['--cluster-enabled', 'yes', '--cluster-port', busPort],
    });

    return Object.assign(node, { busPort });
}

/** Starts a Redis Cluster. With two shards, the first only serves the `{imq}` hash tag. */
async function startCluster(world, shards = 1) {
    const nodes = [await startNode(world)];

    if (shards === 1) {
        await nodes[0].call('CLUSTER', 'ADDSLOTSRANGE', 0, LAST_SLOT);
    } else {
        const slot = await nodes[0].call('CLUSTER', 'KEYSLOT', '{imq}');
        const other = await startNode(world);

        await nodes[0].call('CLUSTER', 'ADDSLOTS', slot);
        await other.call('CLUSTER', 'ADDSLOTSRANGE', 0, slot - 1, slot + 1, LAST_SLOT);
        await nodes[0].call('CLUSTER', 'MEET', other.host, other.port, other.busPort);
        nodes.push(other);
    }
    for (const node of nodes) {
        await waitFor(
            async () => /cluster_state:ok/.test(await node.call('CLUSTER', 'INFO')),
            30_000,
        );
    }
    return nodes;
}

async function startSentinel(world, server = findServer()) {
    const port = await freePort();
    const config = join(tmpdir(), `sentinel-${port}.conf`);
    const user = `user ${CREDENTIALS.username} on >${CREDENTIALS.password} ~* &* +@all`;

    writeFileSync(config, `bind 127.0.0.1\nport ${port}\n${user}\n`);
    await world.keep(new LoggedProcess([server, config, '--sentinel'])).logged('Sentinel ID is');
    return { address: `127.0.0.1:${port}` };
}

/**
 * Uses a proxy to imitate Redis versions before 6.2, which none of our package sources offer. LMOVE
 * is missing before 6.2, and timeouts must be integers before 6.0.
 */
async function imitate(world, version) {
    const redis = await startRedis(world, removed('LMOVE', 'BLMOVE'));
    const forward = (from, to, change) =>
        from
            .on('data', data => to.write(change(data.toString('latin1')), 'latin1'))
            .on('close', () => to.destroy());
    const spoilTimeout = request =>
        version < '6' ? request.replaceAll(/(brpop\r\n.*\r\n.*\r\n.*\r\n\d+)\./gi, '$1,') : request;
    const ageReply = reply =>
        reply
            .replace(/(?<=redis_version:).*/, real => `${version}.`.padEnd(real.length, '9'))
            .replaceAll('timeout is not a float', 'timeout is not an integer');
    const proxy = await startFakeTcpServer(client => {
        const server = connect(redis.port, redis.host).on('error', () => {});

        forward(client, server, spoilTimeout);
        forward(server, client, ageReply);
    });
    return world.keep(proxy);
}

async function doctor({ address }, ...args) {
    const { code, stdout } = await runCli(['doctor', '--json', address, ...args], { env: ENV });
    return { exit: code, ...JSON.parse(stdout) };
}

/** Resolves with the features that fail for real services. */
async function brokenFeatures({ address }, prefix) {
    const settings = JSON.stringify({ brokers: [address], queue: { ...CREDENTIALS, prefix } });
    const program = require.resolve('../../support/fixtures/features-process.js');

    return JSON.parse((await promisify(execFile)(process.execPath, [program, settings])).stdout);
}

/** Asserts that exactly these features fail for both `doctor` and services. Returns the report. */
async function expectAgreement(server, broken, prefix = 'imq') {
    const report = await doctor(server, '--at-least-once', '--prefix', prefix);

    expect({
        services: await brokenFeatures(server, prefix),
        doctor: FEATURES.filter(feature => !report.passed.includes(feature)),
        exit: report.exit,
    }).toEqual({ services: broken, doctor: broken, exit: broken.length > 0 ? 1 : 0 });
    return report;
}

const scenario = scenarios({ brokers: 0 });
/** Ignores `openDefaultUser`, since the tests control each server through that user. */
const codes = ({ findings }) =>
    findings.map(({ code }) => code).filter(code => code !== 'openDefaultUser');

describe('on a server that allows everything the transport needs, doctor', () => {
    const BOTH = ['optionalCommand', 'stockCommand'];
    const stockFrom = version => (isOlder(coreVersion, version) ? [] : ['stockCommand']);

    for (const [title, setup, warnings, unchecked] of [
        ['the documented ACL', { acl: DOCUMENTED_ACL }, [], /forbids TIME/],
        ["core's ACL", { acl: PUBLISHED_ACL }, BOTH, /forbids TIME/],
        ['no CLIENT or CONFIG', removed('CLIENT', 'CONFIG'), BOTH, /CONFIG GET.*CLIENT LIST/],
        ['no dangerous commands', without('-@dangerous'), BOTH, /INFO/],
        ['no SCRIPT', removed('SCRIPT', 'EVALSHA'), ['stockCommand']],
        ['no EVAL', without('-eval'), ['optionalCommand', ...stockFrom('3.0.0')]],
        ['no PSUBSCRIBE, SET or SETNX', without('-psubscribe -set -setnx'), BOTH],
        ['no append-only file', { args: ['--appendonly', 'no'] }, ['noPersistence']],
        ['no PING', removed('PING'), stockFrom('3.7.0')],
        ['no SCAN, LLEN or EXISTS', without('-scan -llen -exists'), BOTH, /SCAN/],
        [
            'no expiry events',
            { args: ['--notify-keyspace-events', '', ...removed('CONFIG').args] },
            ['keyspaceEvents'],
            /CONFIG GET/,
        ],
    ]) {
        scenario(`passes with ${title}`, async world => {
            const redis = await startRedis(world, setup);

            const report = await expectAgreement(redis, []);

            expect(await redis.call('KEYS', '*:doctor:*')).toEqual([]);
            expect(codes(report).filter(code => code !== 'slow')).toEqual(warnings);
            expect(report.skipped.map(({ reason }) => reason).join()).toMatch(
                unchecked ?? /^no services/,
            );
        });
    }

    scenario("warns if atLeastOnce couldn't move messages to another broker", async world => {
        const redis = await startRedis(world, { acl: PUBLISHED_ACL });

        expect(await doctor(redis, '--at-least-once')).toMatchObject({
            exit: 0,
            first: {
                message: 'rejects LPOS, LREM (to move messages off a broker that nobody reads)',
            },
        });
    });

    scenario('reports that moving messages needs SET, but not CLIENT', async world => {
        const redis = await startRedis(world, without('-set -client'));
        const { first } = await doctor(redis, '--at-least-once');

        expect(first.message).toBe(
            'rejects CLIENT SETNAME, CLIENT LIST (for cleanup); SET (to move messages off a broker that nobody reads)',
        );
    });

    scenario(
        "doesn't report a consumer as missing if its connection can't be named",
        async world => {
            const redis = await startRedis(world, without('-client|setname'));
            const workload = world.keep(
                await startWorkload({ manager: { brokers: [redis.address] }, queue: CREDENTIALS }),
            );

            await workload.setRate(20, { maxDelay: 60_000 });
            await waitFor(() => redis.call('EXISTS', 'imq:Calculator:delayed'));
            const report = await doctor(redis);

            expect(codes(report)).not.toContain('noConsumer');
            expect(report.skipped).toContainEqual({
                check: 'queues',
                reason: `${redis.address} forbids CLIENT SETNAME`,
            });
        },
    );
});

describe('on a server that rejects something the transport needs, doctor', () => {
    for (const [rules, broken] of [
        ['-lpush', CALLS],
        ['-brpop', ['messages', 'delayed messages']],
        ['-zadd', ['delayed messages']],
        ['-zrangebyscore', ['delayed messages']],
        ['-zremrangebyscore', ['delayed messages']],
        ['-eval -evalsha', ['delayed messages']],
        ['-eval -script', ['delayed messages']],
        ['-publish', ['events']],
        ['-subscribe', ['events']],
        ['resetchannels', ['events']],
        ['-blmove', ['leases']],
        ['resetkeys ~other:*', CALLS],
    ]) {
        scenario(`fails with the ACL rule ${rules}`, async world => {
            const report = await expectAgreement(await startRedis(world, without(rules)), broken);
            expect(report.first.code).toBe('forbidden');
        });
    }

    // Calls still work without these, but leases can't be recovered (LMOVE) or acknowledged (DEL).
    for (const command of ['LMOVE', 'DEL']) {
        scenario(`reports that leases need ${command}`, async world => {
            const redis = await startRedis(world, without(`-${command}`));
            const message = `forbids ${command}, which leases need`;

            expect(await doctor(redis)).toMatchObject({ exit: 0, first: { message } });
            expect(await doctor(redis, '--at-least-once')).toMatchObject({
                exit: 1,
                first: { message },
            });
        });
    }

    scenario('reports a disabled command as missing rather than forbidden', async world => {
        const { first } = await expectAgreement(await startRedis(world, removed('PUBLISH')), [
            'events',
        ]);
        expect(first).toMatchObject({ code: 'missingCommand', message: 'lacks PUBLISH' });
    });
});

describe('on an old Redis, doctor', () => {
    scenario("fails and reports the version if calls can't work", async world => {
        const { first } = await expectAgreement(await imitate(world, '5.0'), CALLS);
        expect(first.message).toMatch(/^is running Redis 5\.0\.\d+, but services need 6\.0/);
    });

    scenario('warns in its summary if Redis is too old for safeDelivery', async world => {
        const redis = await imitate(world, '6.0');
        const { code, stdout } = await runCli(['doctor', redis.address], { env: ENV });

        expect(code).toBe(0);
        expect(stdout).toMatch(
            /\nServices will work, but not with atLeastOnce or safeDelivery: .* is running Redis 6\.0\..*6\.2.*\n$/,
        );
        expect(stdout.replace(/\[openDefaultUser\]\n.*/, '')).not.toMatch(/ACL|acl|No errors/);
        await expectAgreement(redis, ['leases']);
    });

    scenario('fails if a service is using safeDelivery', async world => {
        const redis = await imitate(world, '6.0');
        const queue = { ...CREDENTIALS, safeDelivery: true };

        world.keep(await startWorkload({ manager: { brokers: [redis.address] }, queue }));
        expect(await doctor(redis)).toMatchObject({ exit: 1, first: { code: 'redisTooOld' } });
    });
});

describe('a replica', () => {
    scenario('counts as one broker with its primary, and is an error without it', async world => {
        const [primary, replica, other] = await Promise.all(
            [0, 1, 2].map(() => startRedis(world, { args: QUICK_SYNC })),
        );

        await primary.call('LPUSH', 'imq:Orders:dead-letters', 1);
        await replicate(replica, primary);
        const { stdout } = await runCli([
            'queues',
            '--json',
            '--brokers',
            `${primary.address},${replica.address}`,
        ]);

        expect(stdout).toContain('"dead":1');
        expect(stdout).not.toContain('"dead":2');
        expect(await doctor(primary, replica.address)).toMatchObject({ exit: 0 });
        expect(await doctor(other, replica.address)).toMatchObject({
            exit: 1,
            first: { code: 'replica' },
        });
    });
});

describe('in cluster mode, doctor', () => {
    scenario('passes if the prefix is a hash tag', async world => {
        const [node] = await startCluster(world);
        const run = (...args) => runCli([...args, '--brokers', node.address, '--prefix', '{imq}']);

        await expectAgreement(node, [], '{imq}');
        await node.call('LPUSH', '{imq}:Orders:dead-letters', 1);
        expect(await run('requeue', 'Orders')).toMatchObject({ code: 0 });
        expect((await run('queues')).stdout).toMatch(/^Orders +0 +1 /m);
    });

    scenario('recommends a hash tag, as do the other commands', async world => {
        const [node] = await startCluster(world);
        const { first } = await expectAgreement(node, ['delayed messages', 'leases']);

        expect(first).toMatchObject({
            code: 'hashTagMissing',
            fix: expect.stringContaining("--prefix '{imq}'"),
        });
        await node.call('LPUSH', 'imq:Orders:dead-letters', 1);
        for (const command of [['brokers'], ['queues'], ['requeue', 'Orders']]) {
            expect((await runCli([...command, '--brokers', node.address])).stdout).toContain(
                'hash tag, such as "{imq}"',
            );
        }
    });

    scenario('only passes on the shard that serves the hash tag', async world => {
        const [owner, other] = await startCluster(world, 2);

        await expectAgreement(owner, [], '{imq}');
        expect(await doctor(owner, other.address, '--prefix', '{imq}')).toMatchObject({ exit: 0 });
        expect(await brokenFeatures(other, '{imq}')).toEqual(expect.arrayContaining(CALLS));
        expect(await doctor(other, '--prefix', '{imq}')).toMatchObject({
            exit: 1,
            first: { code: 'cluster' },
        });
    });
});

for (const { program: server, spec } of [{ spec: 'the installed Redis' }, ...SERVERS]) {
    skipIf(server && !existsSync(server) && 'run scripts/other-servers.js', describe)(spec, () => {
        scenario(
            "passes doctor's checks",
            async world => {
                await expectAgreement(await startRedis(world), []);
            },
            { server },
        );

        scenario('is detected when it runs as a Sentinel', async world => {
            const sentinel = await startSentinel(world, server);
            const { first } = await doctor(sentinel);

            expect(await brokenFeatures(sentinel)).toEqual(expect.arrayContaining(CALLS));
            expect(first).toMatchObject({
                code: 'sentinel',
                level: 'error',
                fix: expect.stringMatching(/#sentinel$/),
            });
        });
    });
}
