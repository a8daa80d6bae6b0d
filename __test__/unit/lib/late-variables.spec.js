'use strict';

// Variables that are set after the manager was created, as when dotenv runs too late.

const { createCluster, createFakePackage } = require('../../support/fake-package.js');

const KEYS = { IMQ_FLEET_KEY_FILE: '/keys' };
const LIST = { REDIS_CLUSTER: '10.0.0.1:6379' };

let fake, manager;

beforeEach(() => {
    jest.replaceProperty(process, 'env', {});
    fake = createFakePackage();
});
afterEach(async () => {
    await manager.destroy();
    jest.restoreAllMocks();
});

const created = options => () => fake.createManager(options);
const fromVariables = (options, env) => () =>
    fake.api.clusterOptions({ logger: fake.logger, ...options }, env).clusterManagers[0];

/** Returns a function that attaches a queue. */
function setLate(create, late, early) {
    Object.assign(process.env, early);
    manager = create();
    Object.assign(process.env, late);
    return () => manager.init(createCluster());
}

it.each(
    [
        ['a key file', created(), KEYS],
        ['a key file, in discovery-only mode', created({ discoveryOnly: true }), KEYS],
        ['a key file, with a list and a port', created({ brokers: ['a:1'], port: 63000 }), KEYS],
        ['a key file, with clusterOptions()', fromVariables(), KEYS],
        [
            'a stricter mode',
            created(),
            { IMQ_FLEET_SIGNATURES: 'require' },
            { ...KEYS, IMQ_FLEET_SIGNATURES: 'warn' },
        ],
        ['a list', fromVariables(), LIST],
        ['a list that was blank', fromVariables(), LIST, { REDIS_CLUSTER: ' ' }],
        [
            'the switch that turns off heartbeats',
            fromVariables({ port: 63000 }),
            { DISABLE_CLUSTER_MANAGER: '1' },
            LIST,
        ],
    ].map(([title, create, late, early]) => ({ create, early, late, title })),
)('refuses every queue after $title', ({ create, early, late }) => {
    const attach = setLate(create, late, early);
    const message = new RegExp(`^${Object.keys(late)} was set after .* Load your \\.env file`);

    expect(attach).toThrow(message);
    expect(attach).toThrow(RangeError);
    expect(manager.clusters).toEqual([]);
});

it.each([
    [{ IMQ_FLEET_KEYFILE: '/keys' }, 'did you mean IMQ_FLEET_KEY_FILE?'],
    [{ IMQ_FLEET_SIGNATURES: 'require' }, 'there are no keys'],
])('rejects a late %j, as the constructor would have', (late, message) => {
    expect(setLate(created(), late)).toThrow(message);
});

it.each([
    ['IMQ_AT_LEAST_ONCE', '1', fromVariables()],
    ['DISABLE_CLUSTER_MANAGER', '0', fromVariables()],
    ['IMQ_CONCURRENCY', '10', fromVariables()],
    ['IMQ_SEND_INIT_TIMEOUT', '500', created()],
    ['IMQ_FLEET_SIGNATURES', 'warn', created({ keyFile: '/keys' })],
])('warns once about a late %s', (name, value, create) => {
    const attach = setLate(create, { [name]: value });

    attach();
    attach();
    expect(fake.logger.warn.mock.calls).toEqual([
        [expect.stringMatching(`${name} was set after .*\\[settingIgnored]`)],
    ]);
});

it.each([
    ['REDIS_CLUSTER', 'redis://:secret@10.0.0.1:6379', { ...LIST, DISABLE_CLUSTER_MANAGER: '1' }],
    ['DISABLE_CLUSTER_MANAGER', '0', { ...LIST, DISABLE_CLUSTER_MANAGER: '1' }],
    ['DISABLE_CLUSTER_MANAGER', '1', { ...LIST, DISABLE_CLUSTER_MANAGER: '0' }],
])('only warns, once and without the value, if %s changes to %s', (name, value, early) => {
    const attach = setLate(fromVariables(), { [name]: value }, early);

    attach();
    attach();
    expect(manager.clusters).toHaveLength(2);
    expect(fake.logger.warn.mock.calls).toEqual([
        [expect.stringMatching(`${name} has changed, but the manager keeps .*\\[settingIgnored]`)],
    ]);
    expect(fake.logger.warn.mock.calls[0][0]).not.toContain(value);
});

it.each([
    ['was set in time', created(), {}, KEYS],
    ['is empty', created(), { IMQ_FLEET_KEY_FILE: '' }, {}],
    ['is overridden by an option', created({ keyFile: '/own' }), KEYS, {}],
    [
        "only matters for heartbeats, which a list doesn't use",
        created({ brokers: ['a:1'] }),
        KEYS,
        {},
    ],
    ['is only read by clusterOptions()', created(), LIST, {}],
    ["isn't among those passed to clusterOptions()", fromVariables({}, {}), LIST, {}],
])('says nothing about a variable that %s', (_, create, late, early) => {
    setLate(create, late, early)();

    expect(manager.clusters).toHaveLength(1);
    expect(fake.logger.warn).not.toHaveBeenCalled();
});
