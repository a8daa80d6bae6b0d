'use strict';

const { inspect } = require('node:util');
const fc = require('fast-check');

const { parseEntry, readBrokerList } = require('../../../lib/discovery/broker-entry.js');
const { readManagerOptions } = require('../../../lib/options.js');
const { lists } = require('../../support/fixtures/broker-lists.json');

/** Returns everything that a user could see in the error, if the action throws. */
function errorOf(action) {
    try {
        action();
    } catch (error) {
        return inspect({ ...error, message: error.message }, { maxStringLength: null });
    }
    return undefined;
}

describe('broker list parsing', () => {
    it.each([
        ['redis://cache', { host: 'cache', credentials: undefined, port: 6379, usesTls: false }],
        ['REDISS://[::1]:6380/0', { host: '::1', port: 6380, shown: 'rediss://[::1]:6380' }],
        ['rediss://:a%2Fb%2C@cache/', { credentials: { password: 'a/b,' }, usesTls: true }],
        ['redis://a%40b:p:@+=@10.0.0.1', { credentials: { password: 'p:@+=', username: 'a@b' } }],
        ['redis://app@cache:1', { credentials: { username: 'app' }, shown: 'redis://cache:1' }],
        ['redis://:@cache', { credentials: undefined }],
        ['dns+cache:1', { host: 'cache', isDns: true, shown: 'dns+cache:1', usesTls: false }],
    ])('accepts %s', (text, expected) => {
        expect(parseEntry(text, 'x')).toMatchObject(expected);
    });

    it.each([
        [{ host: 'cache', id: 'first', port: 6379 }, 'cache:6379'],
        [{ host: '10.0.0.1', password: '', port: '6380' }, '10.0.0.1:6380'],
        [{ host: 'fd00::7', port: 6379 }, '[fd00::7]:6379'],
    ])("accepts %j from core's cluster option", (entry, text) => {
        expect(readManagerOptions({ brokers: [entry] }).settings.brokers).toEqual([
            parseEntry(text, 'x'),
        ]);
    });

    it.each([
        [null, 'must be a string or { host, port }'],
        [{ host: 'cache' }, 'has a host but no port'],
        [new URL('rediss://cache:6380'), 'must be a string or { host, port }'],
        [{ host: 'cache', port: 0 }, "must be 'host:port'"],
        [{ host: 'cache', password: 'hunter2', port: 1 }, 'has its own credentials or TLS'],
        [{ host: 'cache', port: 1, username: 'hunter2' }, 'has its own credentials or TLS'],
        [{ host: 'cache', port: 1, tls: true }, 'has its own credentials or TLS'],
    ])('rejects %j as a broker', (entry, problem) => {
        const read = () => readManagerOptions({ brokers: [entry] });

        expect(read).toThrow(`option "brokers"[0] ${problem}`);
        expect(errorOf(read)).not.toMatch('hunter2');
    });

    it('rejects a database other than 0, and suggests a prefix', () => {
        expect(() => parseEntry('redis://:hunter2@cache/3', 'x')).toThrow(/database 0.*"prefix"/);
    });

    it.each([
        'redis://app:hunter2@cache:0',
        'redis://app:hun/ter2@cache',
        'redis://app:hun#ter2@cache',
        'redis://app:hun%ter2@cache',
        'redis://app:hunter2',
        'redis://:1234',
        'redis://cache:1?auth=hunter2',
        'redis://cache?auth=hun@ter2',
        'dns+redis://:hunter2@cache',
        'app:hunter2@cache:1',
        'redis://app:123,hunter2,x@cache',
        'redis://app:@hun%,://ter2@cache',
        'redis://app:1,hun://ter2@cache',
        'redis://cache?auth=x,hun@ter2',
        'redis://cache,password=hun@ter2',
        'cache:6380,password=x,hun@ter2',
        'redis://:hunter2@cache:0, REDIS://:hunter2@other',
        'cache:6380,password=hunter2,ssl=True',
        'cache:6380,password=hun@ter2',
        'cache:1:hunter2',
        'app:hunter2',
    ])('rejects %s without revealing its password', text => {
        expect(() => readBrokerList(text, 'x')).toThrow(/^entry \d of x must be/);
        expect(errorOf(() => readBrokerList(text, 'x'))).not.toMatch(/hun|ter2|1234/);
    });

    it("gives an invalid entry's position and the format that was probably intended", () => {
        expect(() => readBrokerList('redis://a:1,valkey://me:pw@b:2', 'x')).toThrow(
            'entry 2 of x must be a URL like redis://',
        );
    });

    it('never reveals part of a password in an error', async () => {
        const pieces = fc.array(fc.constantFrom('QQ', '://', ...',@/?#:%= 1[\n'), { minLength: 1 });

        await fc.assert(
            fc.property(pieces, fc.constantFrom('', '/3', ':0'), (parts, end) => {
                const url = `rediss://app:${parts.join('')}@cache${end}`;

                expect(errorOf(() => readBrokerList(`a:1,${url}`, 'x')) ?? '').not.toMatch('QQ');
                expect(errorOf(() => parseEntry(url, 'x')) ?? '').not.toMatch('QQ');
            }),
            { numRuns: 3000 },
        );
    });

    it.each([
        ['a URL in place of the options', 'redis://:hunter2@cache'],
        ['an array in place of the options', ['redis://:hunter2@cache']],
        ['a long string as brokers', { brokers: `redis://:${'hunter2'.repeat(30)}@cache` }],
        ['a URL object as a broker', { brokers: [new URL('redis://:hunter2@cache')] }],
        ['a string as credentials', { credentials: 'hunter2' }],
        ['a broker list without a scheme', { brokers: ':hunter2@cache:1' }],
        ['a URL without a host', { brokers: 'redis://app:hunter2' }],
        ['an object as a broker', { brokers: [{ host: 'cache', password: 'hunter2' }] }],
    ])('keeps the password out of the error for %s', (_, options) => {
        expect(() => readManagerOptions(options)).toThrow(TypeError);
        expect(errorOf(() => readManagerOptions(options))).not.toMatch('hunter2');
    });

    it.each([
        ['a rediss:// URL', { brokers: ['rediss://cache'] }, 'TLS for rediss://cache:6379'],
        [
            'a password in a URL',
            { brokers: ['a:1', 'redis://:hunter2@cache'] },
            'authentication for redis://cache:6379',
        ],
        ['a credentials function', { credentials() {} }, 'option "credentials"'],
    ])('rejects discoveryOnly with %s, which core would ignore', (_, options, setting) => {
        expect(() => readManagerOptions({ ...options, discoveryOnly: true })).toThrow(
            `${setting} needs the transport`,
        );
    });

    it.each([
        ['redis://cache/1', 'database 0'],
        ['redis://:a@cache,redis://:b@cache', 'twice'],
        ['redis://a:p@cache,redis://b:p@cache', 'twice'],
    ])('rejects the list %s', (text, problem) => {
        expect(() => readBrokerList(text, 'x')).toThrow(problem);
    });

    it.each([
        'dns+cache:6379,rediss://cache',
        'redis://:a@cache:1,redis://:b@cache:2',
        'my_cache-0.svc.:1',
    ])('accepts the list %s', text => {
        expect(readBrokerList(text, 'x')).toEqual(text.split(','));
    });

    it('uses TLS even if the scheme is in uppercase', () => {
        expect(parseEntry('REDISS://cache', 'x').usesTls).toBe(true);
    });

    it('rejects conflicting entries for the same address', () => {
        expect(() => readManagerOptions({ brokers: ['cache:6379', 'rediss://cache'] })).toThrow(
            'option "brokers" lists cache:6379 twice, with different credentials or schemes',
        );
    });
});

describe('a list that the drain reads the same way', () => {
    function describeEntry(text) {
        const { credentials, host, isDns, port, usesTls } = parseEntry(text, 'x');
        const { password, username = 'default' } = credentials ?? {};

        return [
            isDns && 'all of',
            host,
            port,
            usesTls && 'by TLS',
            credentials && `as ${username} with "${password}"`,
        ]
            .filter(Boolean)
            .join(' ');
    }

    it.each(lists.filter(row => row.brokers))('can be $text', ({ text, brokers }) => {
        expect(readBrokerList(text, 'x').map(describeEntry)).toEqual(brokers);
    });

    it.each(lists.filter(row => row.entry))('cannot be $text', ({ text, entry, cause = '' }) => {
        expect(() => readBrokerList(text, 'x')).toThrow(new RegExp(`^entry ${entry} .*${cause}`));
    });
});

describe('addresses', () => {
    it.each([
        '!redis:1',
        'redis!:1',
        'a..b:1',
        '10.0.0:1',
        'redis://a/0x',
        'redis://a!b',
        'redis://a?redis://b',
    ])('of brokers cannot be %j', text => {
        expect(() => parseEntry(text, 'the broker')).toThrow('the broker must be');
    });

    it.each(['1redis', '10.0.0.1.example', 'Redis_1.my-zone.'])(
        'of brokers can have the host %s',
        host => {
            expect(parseEntry(`${host}:1`, 'the broker').host).toBe(host);
        },
    );

    it('use TLS if the scheme is in uppercase', () => {
        expect(parseEntry('REDISS://a', 'the broker')).toMatchObject({
            shown: 'rediss://a:6379',
            usesTls: true,
        });
    });

    it('can be listed one per line, with trailing commas', () => {
        expect(readBrokerList('a:1,\nb:2, ,\n', 'the list')).toEqual(['a:1', 'b:2']);
    });
});
