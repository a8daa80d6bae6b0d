'use strict';

jest.mock('node:module', () => ({ createRequire: jest.fn() }));
jest.mock('node:os', () => ({
    ...jest.requireActual('node:os'),
    networkInterfaces: () => ({ eth0: [{ address: '10.0.0.7' }] }),
}));
// The round trips need a real Redis. See redis/cli/quick.spec.js.
jest.mock('../../../../lib/cli/commands/doctor/round-trip.js', () => ({
    ...jest.requireActual('../../../../lib/cli/commands/doctor/round-trip.js'),
    roundTrip: jest.fn(() => []),
}));
jest.mock('../../../../lib/cli/commands/doctor/handshake.js', () => ({
    checkHandshake: () => [{ code: 'handshake', level: 'error' }],
}));

const { createRequire } = require('node:module');

const { runChecks } = require('../../../../lib/cli/commands/doctor/checks.js');
const { roundTrip } = require('../../../../lib/cli/commands/doctor/round-trip.js');
const { ObservedBroker } = require('../../../../lib/cli/fleet/broker.js');
const { BrokerError, Connection } = require('../../../../lib/cli/fleet/connection.js');
const { Fleet } = require('../../../../lib/cli/fleet/model.js');
const { sentence } = require('../../../../lib/cli/format.js');

const CLOSED = { fault: { code: 'closed', message: 'hung up' }, pingMs: undefined };
const TLS = { access: { password: 'secret', tls: { isOn: true } } };
const UNANNOUNCED = { broker: { removed: 'unlisted' }, names: [] };
const HEALTHY = {
    'client-output-buffer-limit': 'normal 0 0 0 pubsub 1 1 1',
    'tcp-keepalive': '15',
    clockOffset: 0,
    cores: { top: '2.0.26' },
    host: '10.0.0.1',
    info: {},
    names: ['imq'],
    settings: { access: { password: 'secret' }, keyFile: 'keys' },
};

const forbid = () => Promise.reject(new Error('forbids it'));

jest.useFakeTimers({ now: 1_000_000 });

/** Runs the checks on one announced fake broker. */
function check(overrides) {
    const state = { ...HEALTHY, ...overrides };
    const { clockOffset, host, info, isOpen, names, settings } = state;
    const replies = {
        'COMMAND INFO': (...commands) => commands.map(command => command !== state.disabled),
        'CONFIG GET': name => [name, state[name]],
        TIME: () => [Math.floor(Date.now() / 1000) + clockOffset],
        ...state.replies,
    };
    const fleet = Object.assign(
        new Fleet('imq', -60_000),
        { isDiscovered: () => true },
        state.fleet,
    );
    const broker = new ObservedBroker({ host, port: 1, ...state.endpoint });
    const manager = {
        listening: !state.isPortHeld,
        servers: names.map(name => ({ host, name, port: 1, source: state.source ?? 'relay' })),
        stats: () => ({
            discovery: {
                ignored: { name: 0, ...state.ignored },
                unauthenticated: { badSignature: 0 },
                rejectedFrom: state.rejectedFrom,
            },
        }),
    };

    createRequire.mockImplementation(from => {
        const load = () => ({ version: state.cores[from === '@imqueue/rpc' ? 'rpc' : 'top'] });
        return Object.assign(load, { resolve: name => name });
    });
    jest.spyOn(Connection, 'open')
        .mockClear()
        .mockImplementation(async (endpoint, { password, tls }) => {
            if (Boolean(tls?.isOn || endpoint.usesTls) !== Boolean(state.usesTls)) {
                throw new BrokerError('closed');
            }
            if (!password && !endpoint.credentials && !tls?.options?.cert && !isOpen) {
                throw new BrokerError({ message: state.refusal ?? 'NOAUTH', name: 'ReplyError' });
            }
            return {
                client: { stream: { remoteAddress: state.resolvesTo ?? host } },
                close() {},
                execute: async (command, ...args) => replies[command]?.(...args),
            };
        });
    fleet.brokers.set(broker.address, broker);
    broker.announced({ name: 'imq', timeout: 1000 }, 0);
    broker.polled({ info, pingMs: 1, ...state.reading }, 0);
    Object.assign(broker, state.broker);
    return runChecks({
        logs: new Map(state.logs),
        observer: { fleet, manager: settings.list ? undefined : manager },
        settings: { ...HEALTHY.settings, ...settings },
        snapshot: { ...fleet.update(0), ...state.snapshot },
    });
}

/** Returns the findings' levels and codes. */
async function diagnose(overrides) {
    const results = await check(overrides);

    return results.flatMap(({ findings }) => findings.map(({ code, level }) => `${level} ${code}`));
}

it.each([
    ['a healthy broker', {}],
    ['a complete list', { settings: { expect: 1, list: {} } }],
    ['an old core that rpc does not load', { cores: { rpc: '2.0.100', top: '1.0.0' } }],
    ['another fleet that --name filters out', { ignored: { name: 1 } }],
    ['a remote broker with a remote announcer', { source: '10.0.0.1:9' }],
    ['a password in the URL', { endpoint: { credentials: {} } }],
    [
        'a broker that only lets anyone PING',
        { isOpen: true, replies: { BRPOP: forbid, DBSIZE: forbid } },
    ],
    [
        'an open broker whose name resolves to loopback',
        { isOpen: true, resolvesTo: '::1', settings: { access: {} } },
    ],
    ['settings right at their limits', { 'tcp-keepalive': '60', clockOffset: 5 }],
    ['an unsigned broker in a list', { broker: { isListed: true }, settings: { keyFile: '' } }],
    ['a local broker with a local announcer', { host: '127.0.0.1', source: '127.0.0.1:9' }],
    ['a port that was only briefly busy', { logs: [['bindFailed', '']] }],
    [
        'an open, unsigned broker on loopback',
        { host: '127.0.0.1', isOpen: true, settings: { access: {}, keyFile: '' } },
    ],
])('finds nothing wrong with %s', async (_, overrides) => {
    expect(await diagnose(overrides)).toEqual([]);
});

it.each([
    ['fewer brokers than expected', 'error tooFewBrokers', { settings: { expect: 2 } }],
    ['a forged heartbeat', 'error badSignature', { logs: [['badSignature', 'forged']] }],
    ['two fleets on one port', 'warning severalNames', { names: ['blue', 'green'] }],
    ['unverified heartbeats', 'warning unsignedBroker', { settings: { keyFile: '' } }],
    ['anonymous access', 'warning openDefaultUser', { isOpen: true, settings: { access: {} } }],
    [
        'a password that Redis ignores',
        'warning openDefaultUser',
        { host: '127.0.0.1', isOpen: true },
    ],
    [
        'a remote announcer for loopback',
        'error wrongAddress',
        { host: '127.0.0.1', source: '203.0.113.9:9' },
    ],
    ['an old core', 'error coreTooOld', { cores: { top: '2.0.25' } }],
    ['an old core under rpc', 'error coreTooOld', { cores: { rpc: '2.0.9', top: '3.0.0' } }],
    [
        'a port that was busy until now',
        'error portHeld',
        { ...UNANNOUNCED, logs: [['bindFailed', '']] },
    ],
    ['anonymous pops', 'warning openDefaultUser', { isOpen: true, replies: { DBSIZE: forbid } }],
    [
        'a username that Redis ignores',
        'warning openDefaultUser',
        { host: '::1', isOpen: true, settings: { access: { username: 'me' } } },
    ],
    [
        'URL credentials that Redis ignores',
        'warning openDefaultUser',
        { endpoint: { credentials: {} }, host: '::1', isOpen: true, settings: { access: {} } },
    ],
    [
        'a refused connection',
        'error refused',
        { reading: { ...CLOSED, fault: { code: 'refused' } }, usesTls: true },
    ],
    [
        'a client certificate that only services reject',
        'error handshake',
        { settings: { access: { tls: { isOn: true, options: { cert: 'mine' } } } }, usesTls: true },
    ],
    [
        'a setting behind a forbidden check',
        'warning keepalive',
        { 'tcp-keepalive': '61', replies: { TIME: forbid } },
    ],
    [
        'a consumer without atLeastOnce',
        'warning notAtLeastOnce',
        {
            reading: { consumers: new Map([['imq:Q', [{ idle: 0, owner: 'x' }]]]) },
            settings: { atLeastOnce: true, queues: true },
        },
    ],
    ['a busy port', 'error portHeld', { isPortHeld: true }],
    ['no heartbeats', 'error noBrokersFound', UNANNOUNCED],
    ['heartbeats with another name', 'error otherName', { ...UNANNOUNCED, ignored: { name: 1 } }],
    ['a broker that hangs up', 'error closed', { reading: CLOSED }],
    ['a broker that needs TLS', 'error tlsMissing', { reading: CLOSED, usesTls: true }],
    ['a broker without TLS', 'error tlsNeedless', { reading: CLOSED, settings: TLS }],
    ['TLS that only services reject', 'error handshake', { settings: TLS, usesTls: true }],
    [
        'a soft buffer limit',
        'warning bufferLimit',
        { 'client-output-buffer-limit': 'normal 0 9 9' },
    ],
    [
        'evicted timers',
        'warning evictionPolicy',
        { info: { evicted_keys: '1', maxmemory: '1', maxmemory_policy: 'volatile-lru' } },
    ],
    [
        'evicted queues',
        'error evictionPolicy',
        {
            info: { evicted_keys: '1', maxmemory: '1', maxmemory_policy: 'allkeys-lru' },
            settings: { queues: true },
        },
    ],
    [
        'a stalled consumer',
        'error stalledConsumer',
        {
            reading: { consumers: new Map([['imq:Q', [{ idle: 9, owner: 'x' }]]]) },
            settings: { queues: true },
        },
    ],
    ['a fast clock', 'warning clockSkew', { clockOffset: 6 }],
    ['a slow clock', 'warning clockSkew', { clockOffset: -60 }],
    ['a disabled drain command', 'warning missingCommand', { disabled: 'RENAMENX' }],
    ['a buffer limit', 'warning bufferLimit', { 'client-output-buffer-limit': 'normal 9 0 0' }],
    ['disabled keepalives', 'warning keepalive', { 'tcp-keepalive': '0' }],
    ['slow keepalives', 'warning keepalive', { 'tcp-keepalive': '300' }],
    [
        'an eviction policy',
        'warning evictionPolicy',
        { info: { maxmemory: '1', maxmemory_policy: 'allkeys-lru' } },
    ],
])('reports %s as "%s"', async (_, finding, overrides) => {
    expect(await diagnose(overrides)).toEqual([finding]);
});

it.each([
    ['messages', 'is leaving the fleet', { reading: { isDraining: true } }],
    ['messages', 'is leaving the fleet', { broker: { removed: 'leaving' } }],
    ['messages', 'is full', { reading: { fault: { message: 'is full' } } }],
    ['settings', 'hung up', { reading: CLOSED }],
    ['settings', 'revoked key', { broker: { removed: 'unauthenticated' } }],
    ['settings', 'forbids INFO', { info: undefined, reading: { fault: { message: 'is full' } } }],
    ['settings', 'does not report its tcp-keepalive', { 'tcp-keepalive': undefined }],
    ['queues', '--no-queues is set', {}],
    ['delivery modes', '--no-queues is set', {}],
    ['core', 'not installed', { cores: undefined }],
    ['discovery', 'Raise --wait', { fleet: { isDiscovered: () => false } }],
    ['settings', '10.0.0.1:1 forbids it', { replies: { 'CONFIG GET': forbid } }],
    ['settings', 'needs a password', { settings: { access: {} } }],
    ['settings', 'connection limit', { refusal: 'ERR max number of clients' }],
    ['settings', 'does not report its client-output', { 'client-output-buffer-limit': undefined }],
    ['queues', 'why', { settings: { queues: true }, snapshot: { unknown: ['why'] } }],
    ...['brokers', 'events', 'queues'].map(name => [
        name,
        'no brokers found',
        { settings: { queues: true }, snapshot: { brokers: [], unknown: ['why'] } },
    ]),
    ['queues', 'no services are connected', { settings: { queues: true } }],
])('skips the %s check with the reason "%s"', async (name, reason, overrides) => {
    expect(await check(overrides)).toContainEqual({
        check: name,
        findings: [],
        skipped: [expect.stringContaining(reason)],
    });
});

it.each([
    ['error: Discovered 1 of 3 expected brokers', { settings: { expect: 3 } }],
    ['error: The list has 1 of 3 expected brokers', { settings: { expect: 3, list: {} } }],
    [
        'error: dns+a:1 could not be resolved',
        { ...UNANNOUNCED, fleet: { unresolved: new Set(['dns+a:1']) }, settings: { list: {} } },
    ],
    ['error: No brokers were discovered on UDP port 9', { ...UNANNOUNCED, settings: { port: 9 } }],
    [
        'error: No brokers were discovered on UDP port 9. Datagrams from b:2 were rejected',
        { ...UNANNOUNCED, rejectedFrom: 'b:2', settings: { port: 9 } },
    ],
    ['error: forged', { logs: [['badSignature', 'forged']] }],
    [
        'error: 10.0.0.7:1 is on this host, but 10.0.0.8:9 announces it',
        { host: '10.0.0.7', source: '10.0.0.8:9' },
    ],
    [
        'error: 10.0.0.1:1 needs TLS',
        { reading: { ...CLOSED, fault: { code: 'timeout' } }, usesTls: true },
    ],
    [
        'error: 10.0.0.1:1 does not use TLS',
        { endpoint: { usesTls: true }, reading: { ...CLOSED, fault: { code: 'tls' } } },
    ],
    ['warning: Several fleets use port 9: a, b', { names: [...'aba'], settings: { port: 9 } }],
    ["warning: 10.0.0.1:1 has a clock that is 7 seconds off from this host's", { clockOffset: -7 }],
    ['warning: 10.0.0.1:1 lacks WATCH, which a drain needs', { disabled: 'WATCH' }],
])('says "%s"', async (text, overrides) => {
    const findings = (await check(overrides)).flatMap(result => result.findings);

    expect(findings.map(finding => `${finding.level}: ${sentence(finding)}`)).toEqual([text]);
});

it.each([
    ['discovered', undefined],
    ['found', {}],
])('sums up a healthy fleet that was %s', async (verb, list) => {
    const results = await check({
        settings: { list, queues: true },
        snapshot: { queues: [{ waiting: 3 }, { waiting: 4 }] },
    });

    expect(Object.fromEntries(results.map(result => [result.check, result.passed]))).toMatchObject({
        discovery: `1 broker ${verb}`,
        queues: '2 queues with consumers, 7 messages waiting',
    });
});

it('runs the right round trip for each check, with causes before effects', async () => {
    await roundTrip.withImplementation(
        ({ name }) => [{ code: name }],
        async () => {
            const results = await check();

            expect(
                results.map(result => [result.check, ...result.findings.map(({ code }) => code)]),
            ).toEqual([
                ['core'],
                ['brokers'],
                ['discovery'],
                ['messages', 'message'],
                ['delayed messages', 'delayedMessage'],
                ['events', 'event'],
                ['leases', 'leasedMessage'],
                ['optional commands', 'optionalCommands'],
                ['stock services', 'stockService'],
                ['settings'],
                ['queues'],
                ['delivery modes'],
            ]);
        },
    );
});

it('sends no credentials when it tries TLS without verifying the certificate', async () => {
    await check({ endpoint: { credentials: { password: 'own' } }, reading: CLOSED });
    expect(Connection.open.mock.calls).toEqual([
        [
            { host: '10.0.0.1', port: 1, usesTls: false },
            { tls: { isOn: true, options: { rejectUnauthorized: false } } },
        ],
    ]);
});

it.each([{ IMQ_FLEET_KEY_FILE: 'keys' }, { IMQ_FLEET_SIGNATURES: 'off' }])(
    "doesn't warn about signatures in the environment %j",
    async env => {
        const replaced = jest.replaceProperty(process, 'env', env);

        expect(await diagnose({ settings: { keyFile: '' } }).finally(replaced.restore)).toEqual([]);
    },
);

it("tests TLS and anonymous access despite a warning and another broker's error", async () => {
    const problems = [
        { code: 'slow', level: 'warning', subject: '10.0.0.1:1' },
        { code: 'lost', level: 'error', subject: 'b:1' },
    ];

    expect(
        await diagnose({ isOpen: true, settings: TLS, snapshot: { problems }, usesTls: true }),
    ).toEqual(['warning slow', 'error handshake', 'warning openDefaultUser']);
});
