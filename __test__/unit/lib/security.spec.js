'use strict';

const { inspect } = require('node:util');

const { setUp } = require('./queue/setup.js');
const { aServer, createFakePackage } = require('../../support/fake-package.js');

const SECRET = 'c2VjcmV0/c2VjcmV0';

describe('the warning about unverified heartbeats', () => {
    function warningsFor(options, server = aServer()) {
        const fake = createFakePackage();
        const managers = [1, 2].map(number => {
            const manager = fake.createManager(options);

            fake.listener.adds(server, { ...server, port: 7000 + number }).wake();
            return manager;
        });

        managers.forEach(manager => manager.destroy());
        return fake.logger.warn.mock.calls.flat();
    }

    it('is logged once, however many managers and brokers there are', () => {
        expect(warningsFor({})).toEqual([
            expect.stringMatching(
                /10\.0\.0\.1:6379.*run code.*before you create the manager.*\[signaturesOff\]$/,
            ),
        ]);
    });

    it.each([
        ['for an IPv6 address that ends in ::1', {}, 'fd00::1'],
        ['in discovery-only mode', { discoveryOnly: true }, '10.0.0.1'],
        ['for a hostname that only looks like a loopback address', {}, '127.0.0.1.example.com'],
        [
            'for an announced broker, even if others are listed',
            { brokers: ['10.0.0.9:6379'], port: 63000 },
            '10.0.0.1',
        ],
    ])('is logged %s', (_, options, host) => {
        expect(warningsFor(options, aServer(1, { host }))).toHaveLength(1);
    });

    it.each([
        ['if signatures are off', { signatures: 'off' }],
        ['with a key file', { keyFile: '/keys' }],
        ['by a passive manager', { passive: true }],
        [
            'for listed brokers',
            { brokers: [6379, 7001, 7002].map(port => `10.0.0.1:${port}`), port: 63000 },
        ],
    ])("isn't logged %s", (_, options) => {
        expect(warningsFor(options)).toEqual([]);
    });

    it.each(['127.0.0.1', '127.1.2.3', '::1', '::ffff:127.0.0.1', 'localhost', 'LOCALHOST.'])(
        'is not logged for a broker at %s',
        host => {
            expect(warningsFor({}, aServer(1, { host }))).toEqual([]);
        },
    );

    it('is silenced by IMQ_FLEET_SIGNATURES=off', () => {
        process.env.IMQ_FLEET_SIGNATURES = 'off';
        expect(warningsFor({})).toEqual([]);
    });
});

describe('a security setting that would be ignored', () => {
    it.each([
        ['keyfile', 'did you mean "keyFile"'],
        ['keyFilePath', 'did you mean "keyFile"'],
        ['signature', 'did you mean "signatures"'],
        ['requireSignatures', 'did you mean "signatures"'],
        ['credential', 'did you mean "credentials"'],
        ['tls', 'it belongs in the options of the service'],
    ])('makes the manager throw: %s', (name, hint) => {
        expect(() => createFakePackage().createManager({ [name]: 'x' })).toThrow(
            `"${name}"; ${hint}`,
        );
    });

    it("makes the manager throw for the ssl option, unless it's turned off", () => {
        expect(() => createFakePackage().createManager({ ssl: true })).toThrow('"ssl"');
        expect(() => createFakePackage().createManager({ ssl: false }).destroy()).not.toThrow();
    });

    it('makes an announcer throw', () => {
        expect(() => createFakePackage().createAnnouncer({ key_file: 'x' })).toThrow('"keyFile"');
    });

    it.each([
        ['IMQ_FLEET_KEYFILE', 'IMQ_FLEET_KEY_FILE'],
        ['IMQ_FLEET_KEY', 'IMQ_FLEET_KEY_FILE'],
        ['IMQ_FLEET_SIGNATURE', 'IMQ_FLEET_SIGNATURES'],
        ['IMQ_REDIS_TLS_CERT', 'IMQ_REDIS_TLS_CERT_FILE'],
        ['imq_redis_tls_key_file', 'IMQ_REDIS_TLS_KEY_FILE'],
        ['IMQ_REDIS_TLS_CAFILE', 'IMQ_REDIS_TLS_CA_FILE'],
    ])('makes the manager and an announcer throw: %s', (name, meant) => {
        process.env[name] = 'x';
        expect(() => createFakePackage().createManager()).toThrow(
            `${name}; did you mean ${meant}?`,
        );
        expect(() => createFakePackage().createAnnouncer()).toThrow(name);
    });

    it("isn't confused with the variables that Kubernetes adds for a Service", () => {
        Object.assign(process.env, { IMQ_FLEET_PORT: 'tcp://a:1', IMQ_FLEET_SERVICE_HOST: 'a' });
        expect(() => createFakePackage().createManager().destroy()).not.toThrow();
    });

    it("doesn't throw if the matching option is set in code", () => {
        process.env.IMQ_FLEET_KEY = 'x';
        expect(() =>
            createFakePackage().createManager({ keyFile: '/keys' }).destroy(),
        ).not.toThrow();
    });

    it.each(['warn', 'require'])(
        'throws for signatures: %j without keys or on a queue',
        signatures => {
            expect(() => setUp({ signatures })).toThrow('no keys');
            expect(() => setUp().createQueue({ signatures })).toThrow('would be ignored');
        },
    );

    it.each([
        ['turns signatures off', { signatures: 'off' }, {}],
        [
            "has a key file, but the manager doesn't listen",
            { keyFile: '/keys' },
            { brokers: ['a:1'] },
        ],
    ])('only warns if a queue %s', (_, options, managerOptions) => {
        const { createQueue, logged } = setUp(managerOptions);

        createQueue(options);

        expect(logged('warn', 'settingIgnored')).toHaveLength(1);
    });

    it('makes a queue throw, unless the manager has the setting too', () => {
        const options = { keyFile: '/keys' };

        expect(() => setUp().createQueue(options)).toThrow('"keyFile" of Work would be ignored');
        expect(() => setUp(options).createQueue(options)).not.toThrow();
    });
});

describe("clusterOptions()'s env argument", () => {
    const settingsWith = env => {
        const fake = createFakePackage();

        fake.api.clusterOptions({}, env).clusterManagers[0].destroy();
        return fake.listener.options;
    };

    it("takes precedence over the process's variables", () => {
        process.env.IMQ_FLEET_KEY_FILE = '/process';

        expect(settingsWith({ IMQ_FLEET_KEY_FILE: '/keys' }).keyFile).toBe('/keys');
    });

    it('sets the key file and the signature mode', () => {
        expect(settingsWith({ IMQ_FLEET_KEY_FILE: '/keys' })).toMatchObject({
            keyFile: '/keys',
            signatures: 'require',
        });
        expect(() => settingsWith({ IMQ_FLEET_SIGNATURES: 'require' })).toThrow('no keys');
    });

    it.each([
        ['omits IMQ_FLEET_KEY_FILE', {}],
        ['has an empty IMQ_FLEET_KEY_FILE', { IMQ_FLEET_KEY_FILE: '' }],
    ])("doesn't override the process's key file if it %s", (_, env) => {
        process.env.IMQ_FLEET_KEY_FILE = '/keys';
        expect(settingsWith(env).signatures).toBe('require');
    });
});

describe('a misplaced secret', () => {
    function errorOf(action) {
        try {
            action();
        } catch (error) {
            return inspect(error, { depth: 5 });
        }
        throw new Error('nothing was thrown');
    }

    it.each([
        'DISABLE_CLUSTER_MANAGER',
        'IMQ_AT_LEAST_ONCE',
        'IMQ_CONCURRENCY',
        'IMQ_FLEET_SIGNATURES',
        'REDIS_CLUSTER',
    ])("isn't shown in the error for %s", name => {
        const error = errorOf(() => createFakePackage().api.clusterOptions({}, { [name]: SECRET }));

        expect(error).toContain(name);
        expect(error).not.toContain('c2VjcmV0');
    });

    it.each(['', '_CA_FILE', '_CERT_FILE', '_KEY_FILE', '_REJECT_UNAUTHORIZED'])(
        "isn't shown in the error for IMQ_REDIS_TLS%s",
        suffix => {
            process.env[`IMQ_REDIS_TLS${suffix}`] = SECRET;
            const error = errorOf(() => setUp().createQueue());

            expect(error).toContain(`IMQ_REDIS_TLS${suffix} must be`);
            expect(error).not.toContain('c2VjcmV0');
        },
    );

    it.each([
        ['address', { address: SECRET }],
        ['brokers', { brokers: [`user:${SECRET}`] }],
        ['keyFile', { keyFile: Buffer.from(SECRET) }],
        ['logger', { logger: { token: SECRET } }],
        ['port', { port: SECRET }],
        ['signatures', { signatures: SECRET }],
    ])("isn't shown in the error for an invalid %s option", (_, options) => {
        const error = errorOf(() => createFakePackage().createManager(options));

        expect(error).toContain(`option "${Object.keys(options)}"`);
        expect(error).not.toMatch(/c2VjcmV0|63 32 56/);
    });
});
