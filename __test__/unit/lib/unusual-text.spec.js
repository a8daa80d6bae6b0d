'use strict';

// Text that nearly matches: extra characters, different capitalization or non-ASCII characters.

const { isLoopback } = require('../../../lib/util/server.js');
const { readEndpoint } = require('../../../lib/util/validate.js');
const { createFakePackage } = require('../../support/fake-package.js');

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
});

describe('settings', () => {
    it.each(['+5', '1e3', '0x10', '5.0'])('reject an IMQ_CONCURRENCY of %s', IMQ_CONCURRENCY => {
        expect(() => createFakePackage().api.clusterOptions({}, { IMQ_CONCURRENCY })).toThrow(
            expect.objectContaining({ code: 'ERR_IMQ_CONCURRENCY' }),
        );
    });

    it('report a REDIS_CLUSTER of only separators as empty', () => {
        expect(() => createFakePackage().api.clusterOptions({}, { REDIS_CLUSTER: ', ,' })).toThrow(
            'REDIS_CLUSTER is empty',
        );
    });

    it('reject a key file variable in lowercase', () => {
        process.env.imq_fleet_key_file = 'keys';
        expect(createFakePackage().createManager).toThrow('did you mean IMQ_FLEET_KEY_FILE?');
    });

    it.each(['TLS', 'Ssl'])('reject a manager option named %s', name => {
        expect(() => createFakePackage().createManager({ [name]: true })).toThrow(
            `unknown option "${name}"`,
        );
    });

    it.each(['cacheTtls', 'sslLabel'])('only warn about an option named %s', async name => {
        const { createManager, logger } = createFakePackage();

        await createManager({ [name]: true }).destroy();
        expect(logger.warn.mock.calls).toEqual([[expect.stringContaining(`"${name}" is ignored`)]]);
    });

    it.each(['host', 'id', 'name'])("reject control characters in an announcer's %s", option => {
        const announce = value =>
            createFakePackage().createAnnouncer({ host: 'a', [option]: value });

        expect(announce('Cache-pc')[option]).toBe('Cache-pc');
        expect(() => announce('a\x9bb')).toThrow(`option "${option}" must be`);
    });
});
