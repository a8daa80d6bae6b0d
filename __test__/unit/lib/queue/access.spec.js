'use strict';

// Which credentials and TLS settings each broker gets.

const { setUp, startQueue, throwing } = require('./setup.js');

/** Returns the latest settings that the transport received for each broker. */
function brokersOf(native) {
    const byPort = new Map(native.setBroker.mock.calls.map(([broker]) => [broker.port, broker]));

    return [...byPort.values()];
}

describe('authentication', () => {
    const CREDENTIALS = { password: 'secret', username: 'app' };

    it.each([
        ['uses no credentials by default', {}, undefined],
        ["uses the queue's username and password", CREDENTIALS, CREDENTIALS],
        [
            'converts a numeric password to a string, and ignores an empty username',
            { password: 1234, username: '' },
            { password: '1234' },
        ],
        [
            "uses an empty password if there's only a username",
            { username: 'app' },
            { password: '', username: 'app' },
        ],
    ])('%s', async (_, options, credentials) => {
        const { native } = await startQueue(options);

        expect(brokersOf(native)).toEqual([
            {
                usesCredentialsProvider: false,
                host: '10.0.0.1',
                credentials,
                port: 6379,
                serverName: '10.0.0.1',
                usesTls: false,
            },
        ]);
    });

    it.each([
        [
            "the queue's credentials",
            undefined,
            { usesCredentialsProvider: false, credentials: CREDENTIALS },
        ],
        [
            'the credentials function',
            () => CREDENTIALS,
            { usesCredentialsProvider: true, credentials: undefined },
        ],
    ])(
        "prefers a URL's credentials, while other brokers use %s",
        async (_, credentials, expected) => {
            const brokers = ['redis://:own@127.0.0.1:1', '127.0.0.1:2'];
            const { native } = await startQueue(CREDENTIALS, { brokers, credentials });
            const [first, second] = brokersOf(native);

            expect(first.credentials).toEqual({ password: 'own' });
            expect(second).toMatchObject(expected);
        },
    );
});

describe('TLS', () => {
    it.each([
        ['is off by default', undefined, '', false],
        ['is turned on by IMQ_REDIS_TLS=1', undefined, '1', true],
        ['follows IMQ_REDIS_TLS if the tls option is null', null, '1', true],
        ['stays off with tls: false, despite IMQ_REDIS_TLS=1', false, '1', false],
        ['stays on with tls: true, despite IMQ_REDIS_TLS=0', true, '0', true],
    ])('%s', async (_, tls, variable, usesTls) => {
        process.env.IMQ_REDIS_TLS = variable;
        const { native } = await startQueue({ tls });

        expect(brokersOf(native)).toMatchObject([{ usesTls }]);
        expect(native.options.tls?.rejectUnauthorized).toBe(usesTls || undefined);
    });

    it('a rediss:// URL turns TLS on for that broker only', async () => {
        const { native } = await startQueue(
            {},
            { brokers: ['rediss://127.0.0.1:1', '127.0.0.1:2'] },
        );

        expect(brokersOf(native)).toMatchObject([{ usesTls: true }, { usesTls: false }]);
        expect(native.options.tls.rejectUnauthorized).toBe(true);
    });

    it('the TLS options are passed to the transport, and a bad key is logged', async () => {
        const tls = { ca: 'authority', key: 'junk' };
        const { logged, native } = await startQueue({ tls });

        expect(native.options.tls).toMatchObject(tls);
        expect(logged('error', 'tlsLoadFailed')).toHaveLength(1);
    });
});

it.each([
    ['tls.ciphers', { tls: { ciphers: 'HIGH' } }],
    ['password', { password: () => 'secret' }],
    ['username', { username: Promise.resolve('app') }],
])('an unsupported %s is rejected when the queue is created', (name, options) => {
    expect(() => setUp().createQueue(options)).toThrow(name);
});

it.each([
    ['suggests a password if one is missing', 'passwordMissing', true],
    ["doesn't suggest a password otherwise", null, false],
])('a failed connection %s', async (_, cause, hasAdvice) => {
    const { logged, native } = await startQueue();

    await native.emit('onLog', 'warn', 'code', 'a:1', 'some text', 0, cause);

    expect(logged('warn', 'code')[0].includes('Pass `password`')).toBe(hasAdvice);
});

describe('the credentials function', () => {
    const NOW = Date.UTC(2031, 0);
    const password = 'secret-token';

    /** Requests credentials as the transport would, and returns the response. */
    async function ask(credentials) {
        const { native } = await startQueue({}, { credentials });

        jest.setSystemTime(NOW);
        await native.emit('onCredentialsWanted', 5, '10.0.0.1', 6379, 'redis');
        expect(native.provideCredentials.mock.calls).toEqual([[5, expect.anything()]]);
        expect(native.provideCredentials).not.toHaveBeenCalledWith(5, expect.any(Promise));
        return native.provideCredentials.mock.calls[0][1];
    }

    it.each([
        ['a username', { username: 'app' }, { username: 'app' }],
        ['an empty username', { username: '' }, {}],
        ['a null username and expiry', { expiresAt: null, username: null }, {}],
        [
            'an expiry in Unix milliseconds',
            { expiresAt: NOW + 1, username: 'app' },
            { lifetime: 1, username: 'app' },
        ],
        ['a Date as its expiry', { expiresAt: new Date(NOW + 500) }, { lifetime: 500 }],
    ])('may return a password with %s', async (_, fields, expected) => {
        const credentials = jest.fn(async () => ({ password, ...fields }));

        expect(await ask(credentials)).toEqual({ password, ...expected });
        expect(credentials).toHaveBeenCalledWith({
            host: '10.0.0.1',
            port: 6379,
            serverName: 'redis',
        });
    });

    it.each([
        ['nothing', undefined, /password/],
        ['a bare string', password, /password/],
        ['an empty password', { password: '' }, /password/],
        ['an array as the password', { password: [password] }, /password/],
        ['an array as the username', { password, username: [password] }, /username/],
        ['a string as the expiry', { expiresAt: password, password }, /expiresAt.*Date/],
        ['an invalid Date', { expiresAt: new Date(NaN), password }, /expiresAt.*Date/],
        ['an expiry of 0', { expiresAt: 0, password }, /expiresAt/],
        ['an expired token', { expiresAt: NOW, password }, /expiresAt.*cache/],
        ['an expiry in seconds', { expiresAt: NOW / 1000 + 60, password }, /expiresAt.*seconds/],
    ])('fails without revealing the token if it returns %s', async (_, result, expected) => {
        const problem = await ask(() => result);

        expect(problem).toMatch(expected);
        expect(problem).not.toContain(password);
    });

    it('is reported as failed if it throws or rejects', async () => {
        const error = new Error('vault is down');

        expect(await ask(throwing(error))).toContain(error.message);
        expect(await ask(() => Promise.reject(error))).toContain(error.message);
    });
});

it.each([
    ['IMQ_FLEET_KEY_FILE', '/keys'],
    ['IMQ_REDIS_TLS', '1'],
])("doesn't connect if %s was set after the queue was created", async (name, value) => {
    const { createQueue, natives } = setUp();
    const queue = createQueue({ password: 'secret' });
    const error = new RegExp(`^${name} .*set after .* Load your \\.env file`);

    process.env[name] = value;

    await expect(queue.start()).rejects.toThrow(error);
    await expect(queue.send('Work', {})).rejects.toThrow(error);
    expect(natives).toEqual([]);
});
