'use strict';

const assert = require('node:assert');
const os = require('node:os');

const { START } = require('../../support/simulated-fleet/cli.js');
const {
    client,
    hang,
    push,
    simulate,
    summarize,
} = require('../../support/simulated-fleet/index.js');

const UNKNOWN = 'ERR unknown command';
const OPEN = { password: undefined };
const ANONYMOUS = { ...OPEN, env: { REDIS_PASSWORD: '' } };
const SILENT = { args: '--port 9', isListed: false };
const SIGNED = { args: '--key-file keys', heartbeat: {} };
const OUTBOX = client({ role: 'writer+outbox' });
const LOSSY = { BRPOP: () => null, LMOVE: () => null, PUBLISH: () => 0 };
const forbids = (...names) => ({
    replies: Object.fromEntries(names.map(name => [name, 'NOPERM'])),
});
const evicts = (policy, count) => ({
    info: { evicted_keys: count, maxmemory: 1, maxmemory_policy: `${policy}-lru` },
});
const lacksLmove = version => ({ info: { redis_version: version }, replies: { LMOVE: UNKNOWN } });
const CORE_2 = ['BRPOPLPUSH', 'RPOPLPUSH', 'LRANGE'];
const CORE_3_7 = ['PING', 'CLIENT ID', 'CLIENT UNBLOCK'];
const CORE_3_11 = ['GET', 'PTTL', 'PEXPIRE', 'MGET', 'BLMPOP'];
const bufferLimit = limit => ({ config: { 'client-output-buffer-limit': limit } });
const keepalive = seconds => ({ config: { 'tcp-keepalive': seconds } });

/**
 * Runs `doctor` on a healthy broker with a password, apart from the given differences. `cores`
 * holds the installed versions of core, and `arrange` receives the fleet once the command has
 * started.
 */
async function doctor(
    { args = '', arrange, cores = { top: '2.0.26' }, env, others = [], ...broker },
    format = 'json',
) {
    const fleet = await simulate(
        ...[broker, ...others].map(fields => ({ password: 'secret', ...fields })),
    );
    const load = place => ({ version: cores?.[place] ?? assert.fail('Cannot find module') });
    const createRequire = from =>
        Object.assign(() => load(from === '@imqueue/rpc' ? 'rpc' : 'top'), {
            resolve: name => name,
        });
    const modules = {
        'node:module': { createRequire },
        'node:os': { ...os, networkInterfaces: () => ({ eth0: [{ address: '10.0.0.7' }] }) },
    };
    const report = fleet[format](`doctor ${args}`, {
        env: { REDIS_PASSWORD: 'secret', ...env },
        modules,
    });

    arrange?.(fleet);
    return { ...(await report), broker: fleet.brokers[0] };
}

const logs =
    (code, text) =>
    ({ listener }) =>
        listener.logs('warn', code, text).wake();
const hearsOtherName = ({ listener }) => (listener.counters['ignored.name'] = 1);
const skew =
    seconds =>
    ({ brokers, clock }) =>
        (brokers[0].replies.TIME = () => [(START + clock.now) / 1000 + seconds]);

it.concurrent.each([
    [
        'settings right at their limits',
        { ...keepalive('60'), args: '--expect 1', arrange: skew(5) },
    ],
    ['an old core that rpc does not load', { cores: { rpc: '2.0.100', top: '1.0.0' } }],
    ['another fleet that --name filters out', { ...SIGNED, arrange: hearsOtherName }],
    ['a port that was only briefly busy', { ...SIGNED, arrange: logs('bindFailed', '') }],
    [
        'a remote announcer with a key',
        { env: { IMQ_FLEET_KEY_FILE: 'keys' }, heartbeat: { source: '10.0.0.1:9' } },
    ],
    ['signatures turned off', { env: { IMQ_FLEET_SIGNATURES: 'off' }, heartbeat: {} }],
    [
        'a URL for an announced broker',
        { args: 'redis://:own@a:1 --port 9 --key-file keys', heartbeat: {}, password: 'own' },
    ],
    ['a password in the URL', { args: '--brokers redis://:own@a:1', password: 'own' }],
    [
        'an open, unsigned broker on loopback',
        { ...ANONYMOUS, heartbeat: { source: '127.0.0.1:9' }, host: '127.0.0.1' },
    ],
    [
        'an open broker whose name resolves to loopback',
        {
            ...ANONYMOUS,
            args: '--brokers mine:1',
            arrange: ({ dns }) => (dns.mine = ['::1']),
            host: '::1',
        },
    ],
    [
        'an append-only file',
        { args: '--at-least-once', info: { aof_enabled: 1, aof_last_bgrewrite_status: 'ok' } },
    ],
    ['no append-only file in the default mode', { info: { aof_enabled: 0 } }],
    ['an ACL without commands that nobody needs', forbids('PING', 'PEXPIRE', 'LPOS')],
    ['a Redis without BLMPOP', { cores: { top: '3.13.0' }, replies: { BLMPOP: UNKNOWN } }],
    [
        'no commands of newer cores',
        { ...forbids(...CORE_2, ...CORE_3_7, ...CORE_3_11), cores: { top: '3.6.0' } },
    ],
])('finds nothing wrong with %s', async (_, setup) => {
    expect(await doctor(setup)).toMatchObject({ exit: 0, findings: [], ok: true });
});

/** Declares a test for each row, which has the start of every finding, followed by the setup. */
function reports(rows) {
    it.concurrent.each(rows.map(row => [row.slice(0, -1), row.at(-1)]))(
        'reports %j (%#)',
        async (expected, setup) => {
            const { exit, findings } = await doctor(setup);

            expect(findings.map(summarize)).toEqual(
                expected.map(text => expect.stringContaining(text)),
            );
            expect(exit).toBe(expected[0].startsWith('error') ? 1 : 0);
        },
    );
}

describe('discovery', () => {
    reports([
        ['error coreTooOld', { cores: { top: '2.0.25' } }],
        ['error coreTooOld', { cores: { rpc: '2.0.9', top: '3.0.0' } }],
        ['error tooFewBrokers: The list has 1 of 2 expected', { args: '--expect 2' }],
        [
            'error tooFewBrokers: Discovered 1 of 2 expected',
            'warning unsignedBroker',
            { args: '--expect 2', heartbeat: {} },
        ],
        ['error lookupFailed: dns+pool:1 could not be resolved', { args: '--brokers dns+pool:1' }],
        [
            'error badSignature: a: forged',
            { ...SIGNED, arrange: logs('badSignature', 'a: forged') },
        ],
        ['error portHeld', { ...SILENT, arrange: logs('bindFailed', '') }],
        ['error portHeld', { ...SIGNED, arrange: ({ listener }) => (listener.bound = null) }],
        ['error otherName', { ...SILENT, arrange: hearsOtherName }],
        [
            'error noBrokersFound: No brokers were discovered on UDP port 9. Datagrams from b:2 were',
            { ...SILENT, arrange: ({ listener }) => (listener.rejectedFrom = () => 'b:2') },
        ],
        [
            'error notAnnounced: a:1',
            'error refused: b:1',
            'error noBrokersFound',
            { args: 'redis://:own@a:1 b:1 --port 63000', isListed: false, password: 'own' },
        ],
        [
            'warning severalNames: Several fleets use port 63000: blue, red',
            { ...SIGNED, others: [{ heartbeat: { name: 'red' } }, { heartbeat: {} }] },
        ],
        ...['127.0.0.1', '10.0.0.7'].map(host => [
            `error wrongAddress: ${host}:1 is on this host, but 10.0.0.8:9 announces it`,
            { ...SIGNED, heartbeat: { source: '10.0.0.8:9' }, host },
        ]),
    ]);
});

describe('access', () => {
    reports([
        ['warning openDefaultUser', { ...ANONYMOUS, ...forbids('DBSIZE') }],
        ['warning openDefaultUser', { ...OPEN, host: '127.0.0.1' }],
        ['warning openDefaultUser', { ...ANONYMOUS, args: '--username me', host: '127.0.0.1' }],
        [
            'warning openDefaultUser',
            { ...ANONYMOUS, args: '--brokers redis://:own@[::1]:1', host: '::1' },
        ],
        // Answering PING doesn't make a broker open.
        ['error forbidden', 'error forbidden', { ...OPEN, ...forbids('BRPOP', 'DBSIZE') }],
        ['error closed', { replies: { PING: () => Promise.reject(new Error('ECONNRESET')) } }],
        ['error refused', { replies: { tlsMismatch: 'ECONNREFUSED' }, usesTls: true }],
        [
            'error tlsMissing: a:1 needs TLS',
            { replies: { tlsMismatch: 'ETIMEDOUT' }, usesTls: true },
        ],
        ['error tlsNeedless: a:1 does not use TLS', { args: '--tls' }],
        ['error tlsNeedless', { args: '--brokers rediss://a:1', replies: { tlsMismatch: 'SSL' } }],
    ]);

    it.concurrent('sends no credentials when it tries TLS without verifying the certificate', async () => {
        const { broker } = await doctor({ args: '--brokers redis://:own@a:1', usesTls: true });

        expect(broker.connections.at(-1).options.tls.rejectUnauthorized).toBe(false);
        expect(broker.received).toMatchObject([{ name: 'PING' }]);
    });
});

describe('settings and queues', () => {
    reports([
        ['warning keepalive', { ...keepalive('61'), ...forbids('TIME') }],
        [
            'warning bufferLimit',
            'warning keepalive',
            { config: { 'client-output-buffer-limit': 'normal 9 0 0', 'tcp-keepalive': '0' } },
        ],
        ['warning bufferLimit', bufferLimit('normal 0 9 9')],
        ['warning evictionPolicy: a:1 evicts keys with a TTL', evicts('volatile', 1)],
        ['error evictionPolicy: a:1 has evicted 1 key', evicts('allkeys', 1)],
        ['warning clockSkew: a:1 has a clock that is 6 seconds off', { arrange: skew(6) }],
        ['warning clockSkew: a:1 has a clock that is 7 seconds off', { arrange: skew(-7) }],
        [
            'warning missingCommand: a:1 lacks RENAMENX, WATCH, which a drain needs',
            { replies: { RENAMENX: UNKNOWN, WATCH: UNKNOWN } },
        ],
        ['warning noPersistence', { args: '--at-least-once', info: { aof_enabled: 0 } }],
        [
            'warning cannotSave: a:1 failed to rewrite its append-only file',
            { args: '--at-least-once', info: { aof_enabled: 1, aof_last_bgrewrite_status: 'err' } },
        ],
        ['error stalledConsumer', { clients: [client({ idle: 9 })] }],
        ['warning notAtLeastOnce', { args: '--at-least-once', clients: [client()] }],
        // Two containers share a pid and hostname, and connected in a different order to each
        // broker.
        [
            'warning notAtLeastOnce',
            {
                clients: [OUTBOX, client(), client({ cmd: 'blmove' })],
                others: [{ clients: [OUTBOX, client({ cmd: 'blmove' }), client()] }],
            },
        ],
    ]);
});

describe('round trips', () => {
    const LOST = ['a message', 'a message', 'an event', 'a message'].map(
        what => `error notDelivered: a:1 accepted ${what} but did not deliver it`,
    );

    reports([
        [...LOST, { info: { evicted_keys: 1 }, replies: LOSSY }],
        [...LOST, 'warning evictionPolicy', { ...evicts('allkeys', 0), replies: LOSSY }],
        ['error writesPaused', 'error timeout', { replies: { BRPOP: hang } }],
        ['error largePackets', 'error timeout', { replies: { LPUSH: hang } }],
        ['error timeout', { replies: { SETNX: hang } }],
        ['error missingCommand: a:1 lacks ZADD', { replies: { ZADD: UNKNOWN } }],
        ['error forbidden: a:1 forbids SUBSCRIBE', forbids('SUBSCRIBE')],
        [
            'error redisTooOld: a:1 is running Redis 5.0, but services need 6.0',
            'error redisTooOld',
            { info: { redis_version: '5.0' }, replies: { BRPOP: 'ERR timeout is not an integer' } },
        ],
        ['warning optionalCommand: a:1 rejects EVAL', forbids('EVAL')],
        [
            'error memoryFull',
            'optionalCommand',
            'stockCommand',
            { replies: { EVAL: 'NOPERM', EVALSHA: 'OOM' } },
        ],
        [
            'error memoryFull',
            'optionalCommand',
            'stockCommand',
            { replies: { EVAL: 'OOM', 'SCRIPT LOAD': 'NOPERM' } },
        ],
        [
            'warning forbidden: a:1 forbids DEL, which leases need',
            { ...forbids('DEL'), info: { redis_version: '6.0.9' } },
        ],
        [
            'error forbidden',
            'rejects LPOS',
            { ...forbids('LMOVE', 'LPOS'), args: '--at-least-once' },
        ],
        ['error forbidden', 'rejects LREM', { ...forbids('LMOVE', 'LREM'), clients: [OUTBOX] }],
        ['error forbidden', { ...forbids('BLMOVE'), clients: [client({ role: 'leases' })] }],
        [
            'warning redisTooOld: a:1 is running Redis 6.0.9, but leases need 6.2',
            lacksLmove('6.0.9'),
        ],
        ['warning missingCommand', { replies: { BLMOVE: UNKNOWN } }],
        ['warning missingCommand', lacksLmove('6.2')],
        ['warning missingCommand', lacksLmove('10.0')],
        [
            'warning optionalCommand: a:1 rejects CLIENT SETNAME, CLIENT LIST',
            'warning stockCommand: a:1 rejects CLIENT SETNAME, CLIENT LIST',
            forbids('CLIENT SETNAME', 'CLIENT LIST'),
        ],
        [
            'rejects LLEN, EXISTS (for queueLength() and atLeastOnce); SCAN (for cleanup)',
            'warning stockCommand: a:1 rejects EXISTS',
            forbids('EXISTS', 'LLEN', 'SCAN'),
        ],
        [
            'warning stockCommand: a:1 rejects PSUBSCRIBE, SET, SETNX, which stock services need',
            forbids('PSUBSCRIBE', 'SET', 'SETNX'),
        ],
        [
            'warning evictionPolicy',
            'warning keyspaceEvents',
            'stockCommand',
            { ...evicts('volatile', 1), replies: { PSUBSCRIBE: () => 2, SETNX: 'ERR' } },
        ],
    ]);
});

describe('stock services', () => {
    const ALL = forbids(...CORE_2, ...CORE_3_7, ...CORE_3_11);

    reports([
        ...[
            ['core 2.0.26', CORE_2, { top: '2.0.26' }],
            ['core 3.7.0', CORE_3_7, { top: '3.7.0' }],
            ['core 3.10.2', CORE_3_7, { rpc: '3.10.2', top: '3.13.0' }],
            ['core 3.11.0', [...CORE_3_7, ...CORE_3_11], { top: '3.11.0' }],
            ['the latest core', [...CORE_3_7, ...CORE_3_11], null],
        ].map(([core, names, cores]) => [
            `warning stockCommand: a:1 rejects ${names.join(', ')}, which stock services need on ${core}`,
            { ...ALL, cores },
        ]),
        ['warning stockCommand: a:1 rejects EVALSHA,', forbids('EVALSHA')],
        ['optionalCommand', 'stockCommand: a:1 rejects EVAL,', { ...forbids('EVAL'), cores: null }],
        ['warning stockCommand: a:1 rejects MGET,', { cores: null, replies: { MGET: UNKNOWN } }],
    ]);
});

it.concurrent.each([
    ['core', 'not installed', { cores: null }],
    ['discovery', 'Raise --wait', { args: '--wait 1', heartbeat: {} }],
    ['messages', 'is leaving the fleet', { data: ['SET imqueue-broker:drain 1'] }],
    ['messages', 'is leaving the fleet', { heartbeat: { endsWith: 'leaving' } }],
    ['messages', 'is out of memory', { replies: { LPUSHX: 'OOM' } }],
    [
        'messages,events',
        'may have evicted the test keys',
        { ...evicts('allkeys', 1), replies: LOSSY },
    ],
    ['settings', 'revoked key', { heartbeat: { endsWith: 'unauthenticated' } }],
    ['settings,queues', 'a:1 forbids INFO', { replies: { INFO: 'NOPERM', LPUSHX: 'OOM' } }],
    ['settings', 'does not report its tcp-keepalive', keepalive(undefined)],
    ['settings', 'does not report its client-output', bufferLimit(undefined)],
    ['settings', 'does not report its appendonly', { args: '--at-least-once' }],
    ['settings', 'a:1 forbids CONFIG GET', forbids('CONFIG GET')],
    ['settings', 'connection limit', { replies: { anonymous: 'ERR max number of clients' } }],
    [
        'settings',
        'rejected the username',
        { arrange: ({ brokers: [a] }) => (a.replies.SETNX = () => (a.password = 'new')) },
    ],
    ['queues', 'no services are connected', {}],
    ['queues,delivery modes', '--no-queues is set', { args: '--no-queues' }],
    ['brokers,events,queues', 'no brokers found', SILENT],
])('skips %s with the reason "%s"', async (names, reason, setup) => {
    const { passed, skipped } = await doctor(setup);

    for (const check of names.split(',')) {
        expect(skipped.filter(one => one.check === check)).toEqual([
            { check, reason: expect.stringContaining(reason) },
        ]);
        expect(passed).not.toContain(check);
    }
});

describe('the report', () => {
    const BUSY = { clients: [client(), client({ queue: 'R' })], data: [push(3), push(4, 'imq:R')] };
    const FAULTY = {
        ...forbids('PUBLISH', 'ZADD', 'SETNX'),
        info: { maxmemory: 100, used_memory: 90 },
    };

    it.concurrent.each([
        ['found', {}],
        ['discovered', SIGNED],
    ])('sums up a healthy fleet that was %s', async (verb, setup) => {
        const { broker, lines } = await doctor({ ...BUSY, ...setup }, 'run');

        expect(lines).toEqual([
            '✓ core: supports cluster managers',
            '✓ brokers: all responding',
            `✓ discovery: 1 broker ${verb}`,
            ...['messages', 'delayed messages', 'events'].map(
                name => `✓ ${name}: sent and received on each broker`,
            ),
            '✓ leases: leased and acknowledged on each broker',
            '✓ optional commands: allowed on each broker',
            '✓ stock services: supported on each broker',
            '✓ settings: as recommended',
            '✓ queues: 2 queues with consumers, 7 messages waiting',
            expect.stringMatching(/^✓ delivery modes/),
            '',
            'All checks passed.',
        ]);
        expect(broker.connections.filter(({ status }) => status === 'ready')).toHaveLength(1);
        expect(broker.calls('CLIENT LIST').length).toBeLessThanOrEqual(
            broker.calls('LPUSHX').length,
        );
    });

    it.concurrent.each([
        [/\n\nNo errors found\.\n$/, { ...BUSY, ...keepalive('0') }],
        [/\n\nNo errors found\. Not fully checked: queues, delivery modes\.\n$/, {}],
        [
            /\nServices will work, but not with atLeastOnce or safeDelivery: a:1 is out of memory\./,
            { replies: { LMOVE: 'OOM' } },
        ],
        [/safeDelivery: a:1 is running Redis 5\uFFFD/, lacksLmove('5\x9b')],
        [
            /\n! brokers: a:1 .* \[memoryHigh\]\n {4}Start.*\n✗ Fix this first: a:1 forbids ZADD\n$/s,
            FAULTY,
        ],
        [
            /\n\? messages, delayed .*, settings, queues: skipped: a:1 is refusing.*, b:1 is refusing/,
            { isDown: true, others: [{ isDown: true }] },
        ],
        [
            /\n✗ queues: R has 1 message but no consumer\. Also: Q \[noConsumer\]\n/,
            { data: [`ZADD imq:Q:delayed ${2 * START} x`, push(1, 'imq:R')] },
        ],
        [/UDP port 9 \[noBrokersFound\]\n.*dev --port 9/, SILENT],
    ])('matches %s', async (pattern, setup) => {
        expect((await doctor(setup, 'run')).stdout).toMatch(pattern);
    });

    it.concurrent('lists errors first in JSON, each with its fix', async () => {
        const report = await doctor({
            ...FAULTY,
            args: '--port 9',
            data: [push(1, 'imq:\x9b:dead-letters')],
        });

        expect(report).toMatchObject({
            findings: [
                { message: 'forbids ZADD' },
                { message: 'forbids PUBLISH' },
                { code: 'memoryHigh' },
                { code: 'stockCommand' },
                {
                    commands: ['dead-letters', 'requeue', 'discard'].map(verb =>
                        expect.stringMatching(`${verb} .* --port 9$`),
                    ),
                },
                { code: 'noConsumer', fix: expect.stringContaining('Start the service') },
            ],
            first: report.findings[0],
            ok: false,
            passed: ['core', 'discovery', 'messages', 'leases', 'optional commands', 'settings'],
        });
    });
});
