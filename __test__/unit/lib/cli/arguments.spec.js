'use strict';

// How a command line turns into settings and an exit code. usage.spec.js runs a real process.

const run = jest.fn();

for (const verb of 'announce brokers dead-letters dev doctor queues requeue serve watch'.split(
    ' ',
)) {
    jest.mock(`../../../../lib/cli/commands/${verb}`, () => ({ run }));
}

/** Loads the entry point, and resolves with its exit code. */
function start(line, env = {}) {
    jest.replaceProperty(process, 'argv', ['node', 'cli', ...line.split(' ')]);
    jest.replaceProperty(process, 'env', env);
    return new Promise(resolve => {
        jest.spyOn(process, 'exit').mockImplementation(resolve);
        jest.isolateModules(() => require('../../../../lib/cli/index.js'));
    });
}

beforeEach(() => {
    run.mockReset().mockResolvedValue(7);
    jest.spyOn(console, 'log').mockImplementation();
    jest.spyOn(console, 'error').mockImplementation();
    // Replace the streams rather than their methods, which Jest's reporter shares.
    jest.spyOn(process, 'stderr', 'get').mockReturnValue({ write: console.error });
    jest.spyOn(process, 'stdout', 'get').mockReturnValue({ on() {}, write: (_, done) => done() });
});

afterEach(() => jest.restoreAllMocks());

it.each([
    ['doctor', { listens: true, port: 63_000, prefix: 'imq', queue: undefined, queues: true }],
    [
        'doctor --no-queues --at-least-once --expect 2 --wait 3 --json',
        { atLeastOnce: true, expect: 2, json: true, queues: false, wait: 3 },
    ],
    ['doctor a:1', { list: { origin: 'the arguments' }, listens: false, mustBeAnnounced: [] }],
    ['doctor a:1 --port 63000', { listens: true, mustBeAnnounced: [{ shown: 'a:1' }] }],
    ['brokers --name n --key-file k --wait 1 --json', { keyFile: 'k', name: 'n', wait: 1 }],
    [
        'queues --username me --tls --wait 1 --json',
        { access: { tls: { isOn: true }, username: 'me' } },
    ],
    ['dead-letters --wait 1', { limit: 100, queue: undefined }],
    ['requeue Q --id 5 --wait 1', { id: '5', listens: true, queue: 'Q' }],
    ['watch --events --json --prefix shop', { events: true, json: true, prefix: 'shop' }],
    ['serve --http [::]:80', { http: { host: '::', port: 80 } }],
    [
        'dev --brokers 2 --download',
        { brokers: 2, download: true, http: { port: 63_080 }, listens: true, prefix: 'imq' },
    ],
    ['announce a:1 b:2', { endpoints: [{ host: 'a' }, { host: 'b' }] }],
])('"%s" runs with %j and passes on the exit code', async (line, settings) => {
    expect([await start(line), ...run.mock.calls]).toMatchObject([7, [settings]]);
});

it.each([
    ['doctor b:2', 'log', 'error'],
    ['doctor b:2 --json', 'error', 'log'],
])('"%s" names its brokers with console.%s, without passwords', async (line, used, unused) => {
    await start(line, { REDIS_CLUSTER: 'redis://:secret@a:1' });
    expect(console[used].mock.calls).toEqual([
        ['Brokers from REDIS_CLUSTER and the arguments: redis://a:1, b:2'],
    ]);
    expect(console[unused]).not.toHaveBeenCalled();
});

it.each([
    ['requeue', {}, "missing required argument 'queue'"],
    ['requeue redis://:secret@a', {}, 'invalid value in argument 2'],
    ['dead-letters redis://:secret@a', {}, 'invalid value in argument 2'],
    ['dead-letters --limit 0', {}, 'from 1 to 10000.'],
    ['doctor a:1 b:x', {}, 'address 2'],
    ['queues --brokers a:x', {}, '--brokers'],
    ['queues', { DISABLE_CLUSTER_MANAGER: 'maybe' }, 'must be 1 or 0'],
    ['queues --tls', { IMQ_REDIS_TLS_CA_FILE: 'missing' }, 'IMQ_REDIS_TLS_CA_FILE'],
])('"%s" exits with 2 in the environment %j, and says "%s"', async (line, env, text) => {
    expect(await start(line, env)).toBe(2);
    expect(console.error.mock.calls).toEqual([[expect.stringContaining(text)]]);
});

it.each([
    ['the message of a system error', { code: 'EPERM', message: 'denied' }, 'error: denied'],
    ['all of an unexpected error', new TypeError('bug'), new TypeError('bug')],
])('exits with 1 and prints %s', async (_, error, printed) => {
    run.mockRejectedValue(error);
    expect([await start('queues'), ...console.error.mock.calls]).toEqual([1, [printed]]);
});
