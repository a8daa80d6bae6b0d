'use strict';

// Injects each fault while a real rpc service and client are running. See network/doctor.spec.js
// for faults that need several hosts.

const { mkdirSync, mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { connect } = require('node:net');
const { tmpdir } = require('node:os');
const { dirname, join } = require('node:path');
const { Redis } = require('ioredis');

const { callAs } = require('../../support/access.js');
const { freePort } = require('../../support/ports.js');
const { startWorkload, waitForReaders } = require('../../../harness/index.js');
const { makeCertificates } = require('../../support/kubernetes/certificates.js');
const { waitFor } = require('../../../harness/wait.js');
const { withFleet } = require('../../support/cli.js');
const { startFakeTcpServer } = require('../../support/fake-tcp-server.js');

jest.setTimeout(90_000);

const FLEET = { brokers: 3, args: ['--notify-keyspace-events', 'Ex', '--tcp-keepalive', '15'] };
const ACL = ['--aclfile', join(__dirname, '../../../deploy/users.acl')];
const directory = mkdtempSync(join(tmpdir(), 'imqueue-doctor-'));

const onOne =
    line =>
    ({ brokers }) =>
        brokers[0].call(...line.split(' '));
const onAll =
    line =>
    ({ brokers }) =>
        Promise.all(brokers.map(it => it.call(...line.split(' '))));
const acl = rule => ({ make: onAll(`ACL SETUSER default ${rule}`) });
const killService = ({ workload }) => workload.services[0].kill();
const freeze =
    index =>
    ({ workload }) =>
        process.kill(workload.processes[index].pid, 'SIGSTOP');

/**
 * Freezes one of two services in the middle of a call. If it froze between pops, it wouldn't be
 * holding one, and the other service would answer them all.
 */
const FREEZE_DURING_CALL = {
    load: { services: 2, workMs: 500 },
    async make({ workload }) {
        const countStarted = async () => (await workload.services[0].call('handled')).length;
        const before = await countStarted();

        await waitFor(async () => (await countStarted()) > before);
        freeze(0)({ workload });
    },
};

/** Fills the first broker with expiring keys, as if it were a cache. */
const cache =
    policy =>
    async ({ brokers: [broker] }) => {
        await broker.call('CONFIG', 'SET', 'maxmemory', '5mb', 'maxmemory-policy', policy);
        await broker.call(
            'EVAL',
            'for i = 1, 9000 do redis.call("setex", i, 999, ARGV[1]) end',
            0,
            'x'.repeat(1000),
        );
    };

/** Runs one workload process with `maxBrokers: 1` by rewriting the settings in its arguments. */
const readsOneBroker = role => ({
    load: {
        within: {
            [role]: ['bash', '-c', 'exec "${@/\\"maxBrokers\\":9/\\"maxBrokers\\":1}"', '-'],
        },
    },
    manager: { maxBrokers: 9 },
    readers: 1,
});

/** Core 2.x reclaims active leases every `safeDeliveryTtl`, which can lose a reply. */
const LEASES = { safeDelivery: true, safeDeliveryTtl: 600_000 };

/** Faults that make calls fail or stall, with the code that `doctor` must report first. */
const OUTAGES = [
    ['a dead service', 'noConsumer', { make: killService }],
    [
        'a dead service with its own prefix',
        'noConsumer',
        { make: killService, queue: { prefix: 'shop', useGzip: true } },
    ],
    ['a frozen service', 'stalledConsumer', { make: freeze(0) }],
    ['one of two services freezing', 'stalledConsumer', FREEZE_DURING_CALL],
    ['a service that reads one broker', 'missedBroker', readsOneBroker('service')],
    ['a client that reads one broker', 'missedBroker', readsOneBroker('client')],
    ['a frozen broker', 'timeout', { make: ({ brokers }) => brokers[0].freeze() }],
    ['full brokers', 'memoryFull', { make: onAll('CONFIG SET maxmemory 1') }],
    ['an ACL without scripts', 'forbidden', acl('-@scripting')],
    ['an ACL for other keys', 'forbidden', acl('resetkeys ~app:*')],
    ['an ACL without leases', 'forbidden', { ...acl('-blmove -brpoplpush'), queue: LEASES }],
    ['a key of the wrong type', 'failedCommands', { make: onAll('SET imq:Calculator x') }],
    [
        'a stuck watcher',
        'overdue',
        {
            // Hold the watcher role without doing its job, like a frozen process.
            before: ({ brokers, keep }) =>
                Promise.all(
                    brokers.map(async ({ address }) => {
                        const redis = new Redis(address, {
                            connectionName: 'imq:Old:watcher:pid:1:host:a',
                        });
                        keep({ close: () => redis.disconnect() });
                        await redis.ping();
                    }),
                ),
            // Only core needs a watcher.
            manager: { discoveryOnly: true },
            queue: { watcherCheckDelay: 0 },
        },
    ],
];

/** Faults that the manager may work around, so calls don't necessarily fail. */
const FAULTS = [
    ['one full broker', 'memoryFull', { make: onOne('CONFIG SET maxmemory 1') }],
    ['eviction', 'evictionPolicy', { make: cache('allkeys-lru') }],
    ['paused writes', 'writesPaused', { make: onOne('CLIENT PAUSE 60000 WRITE') }],
    ['too few replicas', 'noReplicas', { make: onOne('CONFIG SET min-replicas-to-write 1') }],
    ['a replica', 'replica', { make: onOne('REPLICAOF 127.0.0.1 1') }],
    ['a missing password', 'passwordMissing', { make: onOne('CONFIG SET requirepass x') }],
    ['maxclients', 'maxClients', { make: onOne('CONFIG SET maxclients 1') }],
    ['an ACL without channels', 'forbidden', acl('resetchannels')],
    [
        'a killed drain',
        'drainKilled',
        { make: onOne('LPUSH imqueue-broker:drain:1:imq:Calculator x') },
    ],
    ['a crashed broker', 'tooFewBrokers', { make: ({ brokers }) => brokers[0].kill() }],
    [
        'a broker that cannot save',
        'cannotSave',
        {
            async make({ args, brokers: [broker] }) {
                rmSync((await broker.call('CONFIG', 'GET', 'dir'))[1], { recursive: true });
                await broker.call('CONFIG', 'SET', 'save', '1 0');
                await broker.leave();
                args.push(broker.address);
            },
        },
    ],
];

const HEALTHY = [
    ['1,000 calls a second', { rate: 1000, load: { services: 2 } }],
    [
        'the documented ACL',
        {
            env: { REDIS_USERNAME: 'imqueue', REDIS_PASSWORD: 'PASSWORD' },
            manager: { atLeastOnce: true },
            queue: { username: 'imqueue', password: 'PASSWORD', ...LEASES },
            redis: [...FLEET.args, ...ACL],
        },
    ],
];

async function doctor({ run }, args, how) {
    const { code, stdout } = await run(['doctor', '--json', ...args], how);
    return { exit: code, ...JSON.parse(stdout) };
}

/** Resolves with `doctor`'s report and, if `timeoutMs` is set, the client's call counts. */
function examine(
    { before, env, load, make, manager, queue, rate = 50, readers, redis },
    timeoutMs,
) {
    return withFleet({ ...FLEET, args: redis ?? FLEET.args }, async world => {
        const args = ['--expect', 3, '--wait', 4];

        await before?.(world);
        const workload = world.keep(
            await startWorkload({
                ...load,
                manager: { ...manager, port: world.fleet.port },
                queue,
            }),
        );
        // `broker.call` authenticates as the default user, which users.acl turns off.
        const credentials = { username: queue?.username, password: queue?.password };
        const asService = broker => ({
            call: (...command) => callAs(broker, credentials, ...command),
        });
        const brokers = credentials.username ? world.brokers.map(asService) : world.brokers;

        await Promise.all(brokers.map(broker => waitForReaders(broker, readers)));
        await workload.setRate(rate, { maxDelay: 200 });
        await waitFor(async () => (await workload.stats()).sent > 10);
        await make?.({ ...world, args, workload });
        const report = await doctor(world, args, { env });

        if (!timeoutMs) {
            return { report };
        }
        await workload.client.call('finish', timeoutMs);
        return { report, calls: await workload.client.call('stats') };
    });
}

function file(name, text) {
    const path = join(directory, name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
    return path;
}

afterAll(() => rmSync(directory, { recursive: true }));

it.concurrent.each(OUTAGES)('diagnoses an outage caused by %s as %s', async (_, code, fault) => {
    const { calls, report } = await examine(fault, 1000);
    expect(calls.answered).toBeLessThan(calls.sent);
    expect(report).toMatchObject({ exit: 1, first: { code } });
});

it.concurrent.each(FAULTS)('reports %s as %s', async (_, code, fault) => {
    expect((await examine(fault)).report).toMatchObject({ exit: 1, first: { code } });
});

it.concurrent.each(HEALTHY)('passes all checks with %s', async (_, setUp) => {
    const { calls, report } = await examine(setUp, 20_000);
    expect(calls.answered).toBe(calls.sent);
    // A slow machine can cause these two warnings.
    expect(report.findings.filter(({ code }) => !['backlog', 'slow'].includes(code))).toEqual([]);
    expect(report).toMatchObject({ exit: 0, skipped: [] });
});

it.concurrent.each([
    ['client', 'client', { safeDelivery: true }],
    ['service', 'consumer', {}],
])("warns about a %s that doesn't use atLeastOnce", async (party, role, queue) => {
    const disable = ['bash', '-c', 'exec "${@/Once\\":true/Once\\":false}"', '-'];
    const within = { [party]: disable };
    const { report } = await examine({ load: { within }, manager: { atLeastOnce: true }, queue });

    expect(report.findings.filter(({ code }) => code === 'notAtLeastOnce')).toMatchObject([
        {
            level: 'warning',
            message: expect.stringMatching(`atLeastOnce: ${role} pid:\\S+$`),
            subject: 'imq:Calculator',
        },
    ]);
});

it.concurrent.each(['video transcoding', 'Aufträge'])(
    'finds the consumer of a queue named %s',
    name =>
        withFleet({ ...FLEET, brokers: 1 }, async world => {
            const manager = { concurrency: 1, port: world.fleet.port };
            const workload = world.keep(await startWorkload({ manager, name, workMs: 60_000 }));

            await workload.setRate(10);
            await waitFor(async () => (await workload.stats()).sent > 5);
            const { exit, findings } = await doctor(world, []);

            expect(findings).toContainEqual(
                expect.objectContaining({ code: 'concurrencyLimit', subject: name }),
            );
            expect(findings).toContainEqual(
                expect.objectContaining({ code: 'noProgress', subject: name }),
            );
            expect(exit).toBe(0);
            expect((await world.run(['queues'])).stdout).not.toContain('_');
        }),
);

it.concurrent('waits for slow heartbeats, and lists the checks that it skipped', () =>
    withFleet({ brokers: 1, interval: 10 }, async world => {
        await onOne('ACL SETUSER default -scan -pexpire -config')(world);
        const { exit, passed, skipped } = await doctor(world, [
            `localhost:${world.brokers[0].port}`,
        ]);

        expect(exit).toBe(0);
        expect(passed).toEqual([
            'core',
            'brokers',
            'discovery',
            'messages',
            'delayed messages',
            'events',
            'leases',
        ]);
        expect(skipped.map(({ reason }) => reason).join()).toMatch(/CONFIG GET.*SCAN/);
    }));

it.concurrent("only warns about a full cache if it doesn't evict queues", () =>
    withFleet({ ...FLEET, brokers: 1 }, async world => {
        await cache('volatile-lru')(world);
        const { exit, findings } = await doctor(world, []);

        expect([exit, findings.map(it => it.code)]).toEqual([0, ['evictionPolicy', 'memoryHigh']]);
    }));

it.concurrent('reports missing commands and risky limits, even on a full broker', () =>
    withFleet(
        { brokers: 1, args: ['--rename-command', 'RENAMENX', '', '--maxmemory', '1'] },
        async world => {
            await world.brokers[0].call(
                'CONFIG',
                'SET',
                'client-output-buffer-limit',
                'normal 1mb 0 0',
            );
            expect((await doctor(world, [])).findings).toMatchObject([
                { code: 'memoryFull' },
                { message: 'lacks RENAMENX, which a drain needs' },
                { code: 'bufferLimit' },
                { code: 'keepalive' },
            ]);
        },
    ));

it.concurrent.each(['requests', 'replies'])('detects a link that drops large %s', lost =>
    withFleet({ ...FLEET, brokers: 0 }, async world => {
        const broker = await world.fleet.add({ announce: false });
        const proxy = await startFakeTcpServer(client => {
            const server = connect(broker.port, broker.host).on('error', () => {});
            const [from, to] = lost === 'requests' ? [client, server] : [server, client];
            to.pipe(from);
            from.on('data', data => (data.length > 1400 ? from.pause() : to.write(data)));
        });
        await world.start(['announce', world.keep(proxy).address]).logged('Announcing');

        expect((await doctor(world, [])).first.code).toBe('largePackets');
    }),
);

it.concurrent('skips the round trips on a draining broker', () =>
    withFleet({ brokers: 1 }, async world => {
        await onOne('SET imqueue-broker:drain x')(world);
        expect((await doctor(world, [])).skipped[0].reason).toMatch(/is leaving/);
    }));

it.concurrent('passes with --no-queues even if a queue has no consumer', () =>
    withFleet({ ...FLEET, brokers: 1 }, async world => {
        await onOne('LPUSH imq:Idle x')(world);
        const [all, brokers] = [await doctor(world, []), await doctor(world, ['--no-queues'])];

        expect(all).toMatchObject({ exit: 1, first: { code: 'noConsumer' } });
        expect(brokers).toMatchObject({
            exit: 0,
            skipped: [{ check: 'queues' }, { check: 'delivery modes' }],
        });
    }));

it.concurrent("warns about Redis's default settings without failing or changing them", () =>
    withFleet({ brokers: 1 }, async world => {
        const findings = [{ code: 'keyspaceEvents' }, { code: 'keepalive' }];

        expect(await doctor(world, [])).toMatchObject({ exit: 0, findings });
        expect((await onOne('CONFIG GET notify-keyspace-events')(world))[1]).toBe('');
    }));

it('supports TLS, passwords and signing keys, and reports which one is wrong', async () => {
    const { authority, cert, key } = makeCertificates([]);
    const port = String(await freePort());
    const tls = [
        '--tls-port',
        port,
        '--tls-cert-file',
        file('cert', cert),
        '--tls-key-file',
        file('key', key),
    ];
    const env = {
        IMQ_FLEET_KEY_FILE: file('keys', 'a-key-that-nobody-else-has'),
        IMQ_REDIS_TLS_CA_FILE: file('ca', authority),
        IMQ_REDIS_TLS_SERVERNAME: 'localhost',
        REDIS_PASSWORD: 'secret',
    };
    file('node_modules/@imqueue/core/package.json', '{ "version": "1.15.0" }');

    await withFleet({ ...FLEET, brokers: 0 }, async world => {
        const args = [...tls, '--tls-auth-clients', 'no', '--requirepass', 'secret'];
        const { address } = await world.fleet.add({ announce: false, args });
        await world.start(['announce', `127.0.0.1:${port}`], { env }).logged('Announcing');
        const cases = [
            [undefined, []],
            ['coreTooOld', [], {}, directory],
            ['otherName', ['--name', 'blue']],
            ['passwordWrong', ['--password-file', file('password', 'other\n')]],
            ['tls', [], { IMQ_REDIS_TLS_SERVERNAME: 'other' }],
            ['tlsMissing', [], { IMQ_REDIS_TLS: '0' }],
            ['tlsNeedless', [address]],
            ['unknownKey', ['--key-file', file('others', 'the-key-of-another-fleet')]],
        ];
        const reports = cases.map(([, line, more, cwd]) =>
            doctor(world, ['--wait', 4, ...line], { cwd, env: { ...env, ...more } }),
        );

        expect((await Promise.all(reports)).map(it => it.first?.code)).toEqual(
            cases.map(([code]) => code),
        );
    });
});
