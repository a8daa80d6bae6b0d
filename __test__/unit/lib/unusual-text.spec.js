'use strict';

// Text that nearly matches: extra characters, different capitalization or non-ASCII characters.

const { parseEntry, readBrokerList } = require('../../../lib/discovery/broker-entry.js');
const { isReplyQueue } = require('../../../lib/queue/packet.js');
const { oneLine } = require('../../../lib/util/logger.js');
const { isLoopback } = require('../../../lib/util/server.js');
const { readEndpoint } = require('../../../lib/util/validate.js');
const { createHarness } = require('../../support/fake-package.js');

beforeEach(() => {
    jest.replaceProperty(process, 'env', {});
});
afterEach(() => jest.restoreAllMocks());

describe('addresses', () => {
    it('count as loopback only if the whole host is a loopback name', () => {
        const local = [
            'LocalHost',
            'localhost.',
            '127.1',
            '127.10.0.255',
            '::FFFF:127.0.0.1',
            '::1',
        ];
        const remote = [
            'my-localhost',
            'localhosts',
            '10.127.0.1',
            '127.0.0.1.example',
            'fe80::1',
            '::12',
        ];

        expect([...local, ...remote].filter(isLoopback)).toEqual(local);
    });

    it.each(['a b:1', 'a:1x', 'a:1:2', 'x[::1]:1', '[::1]x', 'a:1\nb:2', 'a:'])(
        'cannot be %j',
        text => {
            expect(readEndpoint(text, 6379)).toBeUndefined();
        },
    );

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

describe('settings', () => {
    it.each(['+5', '1e3', '0x10', '5.0'])('reject an IMQ_CONCURRENCY of %s', IMQ_CONCURRENCY => {
        expect(() => createHarness().api.clusterOptions({}, { IMQ_CONCURRENCY })).toThrow(
            expect.objectContaining({ code: 'ERR_IMQ_CONCURRENCY' }),
        );
    });

    it('report a REDIS_CLUSTER of only separators as empty', () => {
        expect(() => createHarness().api.clusterOptions({}, { REDIS_CLUSTER: ', ,' })).toThrow(
            'REDIS_CLUSTER is empty',
        );
    });

    it('reject a key file variable in lowercase', () => {
        process.env.imq_fleet_key_file = 'keys';
        expect(createHarness().createManager).toThrow('did you mean IMQ_FLEET_KEY_FILE?');
    });

    it.each(['TLS', 'Ssl'])('reject a manager option named %s', name => {
        expect(() => createHarness().createManager({ [name]: true })).toThrow(
            `unknown option "${name}"`,
        );
    });

    it.each(['cacheTtls', 'sslLabel'])('only warn about an option named %s', async name => {
        const { createManager, logger } = createHarness();

        await createManager({ [name]: true }).destroy();
        expect(logger.warn.mock.calls).toEqual([[expect.stringContaining(`"${name}" is ignored`)]]);
    });

    it.each(['host', 'id', 'name'])("reject control characters in an announcer's %s", option => {
        const announce = value => createHarness().createAnnouncer({ host: 'a', [option]: value });

        expect(announce('Cache-pc')[option]).toBe('Cache-pc');
        expect(() => announce('a\x9bb')).toThrow(`option "${option}" must be`);
    });
});

it('recognizes a reply queue only by the end of its name', () => {
    const names = [
        'A-12:client',
        'A-1:clients',
        'A-:client',
        'A1:client',
        'A-1:Client',
        'A-1:client\n',
    ];

    expect(names.filter(isReplyQueue)).toEqual(['A-12:client']);
});

it('logs each run of control characters as one space', () => {
    expect(oneLine('Copy\r\n{é}\x9b😀\u202eend')).toBe('Copy {é} 😀 end');
});
