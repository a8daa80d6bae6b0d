'use strict';

const {
    UsageError,
    endpoint,
    integer,
    queueName,
    readAccess,
    readSources,
    withoutValues,
} = require('../../../../lib/cli/options.js');

it('accepts whole numbers within the range, including its bounds', () => {
    expect(['1', '10'].map(integer(1, 10))).toEqual([1, 10]);
    for (const text of ['0', '11', '1.5', '1e1', '']) {
        expect(() => integer(1, 10)(text)).toThrow('from 1 to 10');
    }
});

it('requires a port in an address', () => {
    expect(endpoint('[::1]:80')).toEqual({ host: '::1', port: 80 });
    expect(() => endpoint('redis')).toThrow('HOST:PORT');
});

it('rejects a broker URL as a queue name', () => {
    expect(queueName('shop:Orders')).toBe('shop:Orders');
    expect(() => queueName('rediss://:secret@a')).toThrow('Expected a queue name');
});

it.each([
    ["unknown option '--password=secret'", "unknown option '--password'"],
    ["unknown command 'secret'", 'unknown command in argument 2'],
    [
        "option '--wait <s>' argument 'secret' is invalid",
        "option '--wait <s>' has an invalid value",
    ],
    [
        "command-argument value 'secret' is invalid for argument 'queue'",
        'invalid value in argument 2',
    ],
])('redacts the value in the error "%s"', (message, expected) => {
    expect(withoutValues(`error: ${message}`, ['doctor', 'secret'])).toBe(`error: ${expected}`);
});

describe('broker sources', () => {
    const env = { REDIS_CLUSTER: 'redis://:secret@env:1' };

    it.each([
        ['listens when there is no list', [undefined, [], false, {}], undefined, true],
        [
            'uses REDIS_CLUSTER instead of listening',
            [undefined, [], false, env],
            ['redis://env:1'],
            false,
        ],
        ['prefers --brokers to REDIS_CLUSTER', ['a:1,b:1', [], false, env], ['a:1', 'b:1'], false],
        ['also listens if --port is set', ['a:1', [], true, {}], ['a:1'], true],
        ["adds doctor's arguments to the list", ['a:1', ['b:1'], false, {}], ['a:1', 'b:1'], false],
        [
            'ignores REDIS_CLUSTER if DISABLE_CLUSTER_MANAGER is 0',
            [undefined, [], false, { ...env, DISABLE_CLUSTER_MANAGER: '0' }],
            undefined,
            true,
        ],
    ])('%s', (_, args, entries, shouldListen) => {
        const { list, listens } = readSources(...args);

        expect([list?.entries.map(({ shown }) => shown), listens]).toEqual([entries, shouldListen]);
    });

    it('requires heartbeats from the brokers passed to doctor if --port is set', () => {
        expect(readSources(undefined, ['a:1'], true, {})).toEqual({
            listens: true,
            mustBeAnnounced: [expect.objectContaining({ host: 'a', port: 1 })],
        });
        expect(() => readSources(undefined, ['dns+a:1'], true, {})).toThrow(UsageError);
    });
});

describe('credentials and TLS', () => {
    const env = { IMQ_REDIS_TLS: '0', REDIS_PASSWORD: 'secret', REDIS_USERNAME: 'env' };

    it('come from the environment by default', () => {
        expect(readAccess({}, env)).toMatchObject({
            password: 'secret',
            tls: { isOn: false },
            username: 'env',
        });
    });

    it('can be overridden by flags', () => {
        // Use this file as the password. Its trailing newline must be trimmed.
        const access = readAccess({ passwordFile: __filename, tls: true, username: 'flag' }, env);

        expect(access).toMatchObject({ tls: { isOn: true }, username: 'flag' });
        expect(access.password).toMatch(/^'use strict'.*;$/s);
    });
});
