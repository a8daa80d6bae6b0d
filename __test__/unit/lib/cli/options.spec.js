'use strict';

const { readAccess } = require('../../../../lib/cli/options.js');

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
        const access = readAccess({ tls: true, username: 'flag' }, env);

        expect(access).toMatchObject({ tls: { isOn: true }, username: 'flag' });
    });
});
