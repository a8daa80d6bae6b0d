'use strict';

const { readManagerOptions } = require('../../../lib/options.js');
const {
    createFakePackage,
    createLogger,
    invalidOptions,
} = require('../../support/fake-package.js');

describe('RustUDPClusterManager', () => {
    let fake;

    beforeEach(() => {
        fake = createFakePackage();
    });

    const invalid = [
        ...invalidOptions(TypeError, {
            port: [null, '63000', true, {}],
            address: [63000, true, {}],
            limitedAddress: [63000, {}],
            aliveTimeoutCorrection: [null, '5000'],
            useAliveCheck: [null, 'false', 0, 1],
            handleSignals: [null, 'no', 0],
            workerExecArgv: ['--trace', [1]],
            relay: [null, 'yes', 1],
            discoveryOnly: ['yes'],
            atLeastOnce: [1],
            skipLateCalls: ['true'],
            brokers: ['redis:6379', [6379], null],
            concurrency: ['10', null, [10], new Map([['Mail', 10]]), { Mail: '10' }],
            handlerTimeout: ['1000', null],
            maxOutboxBytes: ['64mb'],
            retryDelays: [1000, null, '1000', ['1s'], [1, null], Array(1)],
            routing: [300, null, [], new Map(), { slowAfter: '1s' }],
            maxBrokers: [null, '10'],
            name: [null, 7, {}, [7], [undefined], Array(1)],
            logger: [null, 'console', {}, { log() {}, info() {}, warn() {} }],
        }),
        ...invalidOptions(RangeError, {
            port: [0, -1, 65536, 63000.5, NaN, Infinity],
            address: ['localhost', '10.0.1', '256.0.0.1', 'fd00::1', ' 10.0.1.255'],
            limitedAddress: ['everywhere'],
            keyFile: [''],
            aliveTimeoutCorrection: [-1, NaN, Infinity, 2 ** 31 + 1],
            brokers: [[], ['redis'], ['a:1', 'dns+redis']],
            concurrency: [0, 1.5, NaN, Infinity, { Mail: 0 }, { Mail: 1, Sms: NaN }],
            handlerTimeout: [0, 99, NaN, Infinity],
            retryDelays: [[-1], [1, NaN], [Infinity]],
            routing: [{ slowAfter: 5 }, { openFor: NaN }, { slow: 300 }],
            maxBrokers: [0, -1, 1.5, 1_000_001, NaN],
            name: ['', [], [''], ['a', ''], 'a\tb', 'n'.repeat(256)],
        }),
    ];

    it.each(invalid)('rejects %s set to %p', (option, value, error) => {
        const construct = () => fake.createManager({ [option]: value });

        expect(construct).toThrow(error);
        expect(construct).toThrow(new RegExp(`option "${option}.*(must be|has no property) `));
        expect(fake.binding.listeners).toHaveLength(0);
    });

    it.each(['port=1', 63000, [], () => {}])('rejects %p as its options', options => {
        const { RustUDPClusterManager } = fake.api;

        expect(() => new RustUDPClusterManager(options)).toThrow(TypeError);
    });

    it.each([
        ['aliveTimeoutCorrection', 0, 2 ** 31],
        ['concurrency', 1, 1_000_000],
        ['handlerTimeout', 100, 2 ** 40],
        ['maxBrokers', 1, 1_000_000],
        ['maxMessageBytes', 1_000_000, 2 ** 29],
        ['maxOutboxBytes', 1024, 2 ** 32],
        ['port', 1, 65_535],
    ])('only accepts %s from %d to %d', (option, min, max) => {
        const read = value => () => readManagerOptions({ [option]: value });

        [min, max].forEach(value => expect(read(value)).not.toThrow());
        [min - 1, max + 1].forEach(value => expect(read(value)).toThrow(RangeError));
    });

    describe('retryDelays', () => {
        const read = retryDelays =>
            readManagerOptions({ atLeastOnce: true, retryDelays }).settings.retryDelays;

        it('accepts up to 1,000 delays, and copies them', () => {
            for (const delays of [[], [0, 0.5, 2 ** 40], Array(1000).fill(60_000)]) {
                expect(read(delays)).toEqual(delays);
                expect(read(delays)).not.toBe(delays);
            }
            expect(() => read(Array(1001).fill(1))).toThrow('at most 1000 items long, got 1001');
        });

        it('names an invalid delay and its position', () => {
            expect(() => read([1000, -5])).toThrow(/^option "retryDelays"\[1\] must .*got -5$/);
        });

        it.each([[[]], [[1000]]])('rejects %j without atLeastOnce', retryDelays => {
            expect(() => readManagerOptions({ retryDelays })).toThrow(
                'option "retryDelays" needs "atLeastOnce"',
            );
        });
    });

    it.each(['hungAfter', 'resendAfter', 'sendTimeout', 'slowAfter', 'writeTimeout'])(
        'accepts a routing.%s that is undefined or at least 100 ms',
        name => {
            const read = ms => readManagerOptions({ routing: { [name]: ms } }).settings.routing;

            expect([undefined, 100].map(read).map(Object.entries)).toEqual([[], [[name, 100]]]);
            expect(() => read(99)).toThrow(RangeError);
        },
    );

    it('limits a name to 255 bytes rather than characters', () => {
        expect(() => readManagerOptions({ name: '€'.repeat(85) })).not.toThrow();
        expect(() => readManagerOptions({ name: 'é'.repeat(128) })).toThrow(RangeError);
    });

    it.each([
        ['RELAY', 'relay'],
        ['rilai', 'relay'],
        ['rel', 'relay'],
        ['relayed', 'relay'],
        ['relaying', undefined],
        ['toString', undefined],
    ])('suggests an option within two edits of %s, if there is one', (name, suggestion) => {
        const hint = suggestion ? `; did you mean "${suggestion}"?` : '';

        expect(readManagerOptions({ [name]: true }).warnings).toEqual([
            `unknown option "${name}" is ignored${hint}`,
        ]);
    });

    it('includes an out-of-range number in the error', () => {
        expect(() => fake.createManager({ port: 70000 })).toThrow(
            new RangeError('option "port" must be an integer from 1 to 65535, got 70000'),
        );
    });

    it('names the methods that a logger is missing', () => {
        expect(() => fake.createManager({ logger: { warn() {} } })).toThrow(
            /\(missing: info, error\)/,
        );
    });

    it("uses core's defaults", () => {
        fake.createManager();

        expect(fake.listener.options).toMatchObject({
            port: 63000,
            address: '255.255.255.255',
            relay: true,
            correction: 5000,
            maxBrokers: 1024,
            names: [],
        });
    });

    it('treats an explicit undefined as the default', () => {
        fake.createManager({
            port: undefined,
            address: undefined,
            limitedAddress: undefined,
            aliveTimeoutCorrection: undefined,
            useAliveCheck: undefined,
            handleSignals: undefined,
            maxBrokers: undefined,
            name: undefined,
            relay: undefined,
        });

        expect(fake.listener.options).toMatchObject({
            port: 63000,
            correction: 5000,
            names: [],
        });
    });

    it('passes its options to the native listener', () => {
        fake.createManager({
            port: 63001,
            address: '10.0.1.255',
            aliveTimeoutCorrection: 0,
            maxBrokers: 8,
            name: ['a', 'b'],
            relay: false,
        });

        expect(fake.listener.options).toMatchObject({
            port: 63001,
            address: '10.0.1.255',
            relay: false,
            correction: 0,
            maxBrokers: 8,
            names: ['a', 'b'],
        });
    });

    it('sorts and deduplicates names, so that equivalent managers share a fleet', () => {
        fake.createManager({ name: ['b', 'a', 'b'] });
        expect(fake.listener.options.names).toEqual(['a', 'b']);
    });

    it.each([
        { concurrency: 1 },
        { handlerTimeout: 100 },
        { routing: { slowAfter: 100 } },
        { skipLateCalls: true },
    ])('rejects %j combined with discoveryOnly', options => {
        expect(() => fake.createManager({ ...options, discoveryOnly: true })).toThrow(
            'needs the transport',
        );
    });

    it('accepts a single name as a string', () => {
        fake.createManager({ name: 'imq-broker' });
        expect(fake.listener.options.names).toEqual(['imq-broker']);
    });

    it.each([
        [{ address: null }, '255.255.255.255'],
        [{ address: '' }, '255.255.255.255'],
        [{ address: '0.0.0.0' }, '255.255.255.255'],
        [{ address: null, limitedAddress: '' }, '255.255.255.255'],
        [{ address: '', limitedAddress: '10.0.1.255' }, '255.255.255.255'],
        [{ address: '10.0.1.255', limitedAddress: '10.0.1.255' }, '255.255.255.255'],
        [{ address: '10.0.1.255', limitedAddress: '255.255.255.255' }, '10.0.1.255'],
        [{ address: '10.0.1.255', limitedAddress: null }, '10.0.1.255'],
    ])('resolves the address options %j to %s', (options, address) => {
        fake.createManager(options);
        expect(fake.listener.options.address).toBe(address);
    });

    it('warns about unknown options, but still starts', () => {
        fake.createManager({ ports: 63001, colour: 'red' });

        const lines = fake.logger.warn.mock.calls.map(([line]) => line);
        expect(lines).toEqual([
            expect.stringContaining('"ports" is ignored; did you mean "port"?'),
            expect.stringMatching(/"colour" is ignored \[settingIgnored\]$/),
        ]);
        expect(fake.listener.options.port).toBe(63000);
    });

    it('picks up changes to the exported defaults, as core does', () => {
        const { DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS: defaults } = fake.api;
        const { port } = defaults;
        defaults.port = 63009;
        try {
            fake.createManager();
        } finally {
            defaults.port = port;
        }
        expect(fake.listener.options.port).toBe(63009);
    });
});

describe('Announcer', () => {
    let fake;

    beforeEach(() => {
        fake = createFakePackage();
    });

    const invalid = [
        ...invalidOptions(TypeError, {
            host: [undefined, null, 7],
            port: [undefined, null, '6379'],
            name: [null, 7],
            id: [null, 7],
            interval: [null, '1'],
            transport: [null, true],
            destinations: [null, '127.0.0.1', [7], [['127.0.0.1']]],
            logger: [null, {}],
        }),
        ...invalidOptions(RangeError, {
            host: ['', 'a b', '10.0.0.1:6379', '[fd00::1]', 'h'.repeat(254), 'a\tb'],
            port: [0, 65536, 1.5],
            name: ['', 'a\tb', 'n'.repeat(256)],
            id: ['', 'i'.repeat(129), 'a\nb'],
            interval: [0, 0.009, -1, NaN, Infinity, 86_401],
            transport: ['TLS', 'quic', ''],
            destinations: [
                [],
                [''],
                ['10.0.0.1:0'],
                ['10.0.0.1:70000'],
                ['fd00::1'],
                ['[10.0.0.1]'],
            ],
        }),
    ];

    it.each(invalid)('rejects %s set to %p', (option, value, error) => {
        const construct = () => fake.createAnnouncer({ [option]: value });

        expect(construct).toThrow(error);
        expect(construct).toThrow(new RegExp(`option "${option}.*must be .*, got `));
    });

    it('uses the same defaults as the Redis module', async () => {
        fake.createAnnouncer().start();

        expect(fake.announcer.options).toMatchObject({
            host: '10.0.0.1',
            port: 6379,
            name: 'imq-broker',
            id: expect.stringMatching(/^[0-9a-f-]{36}$/),
            interval: 1,
            destinations: ['255.255.255.255:63000'],
        });
    });

    it('passes its options to the native announcer', () => {
        fake.createAnnouncer({
            host: 'fd00::1',
            id: 'id-1',
            interval: 0.5,
            name: 'other',
            transport: 'tls',
            destinations: ['127.0.0.1', 'broker.local:63001', '[::1]:63001'],
        }).start();

        expect(fake.announcer.options).toMatchObject({
            host: 'fd00::1',
            id: 'id-1',
            interval: 0.5,
            name: 'other',
            transport: 'tls',
            destinations: ['127.0.0.1', 'broker.local:63001', '[::1]:63001'],
        });
    });

    it('warns about an unknown option and suggests the closest one', () => {
        fake.createAnnouncer({ hots: 'x' });

        expect(fake.logger.warn).toHaveBeenCalledWith(
            expect.stringContaining('"hots" is ignored; did you mean "host"?'),
        );
    });
});

describe('a logger without log(), such as pino', () => {
    /** Like pino's, these methods depend on `this`. */
    class Logger {
        lines = [];

        info(line) {
            this.lines.push(line);
        }

        warn(line) {
            this.lines.push(line);
        }

        error(line) {
            this.lines.push(line);
        }
    }

    it.each(['createManager', 'createAnnouncer'])('is accepted by %s()', create => {
        const logger = new Logger();
        createFakePackage()[create]({ logger, colour: 'red' });

        expect(logger.lines).toEqual([expect.stringContaining('"colour"')]);
    });
});

describe('IMQ_UDP_CLUSTER_MANAGER_ALIVE_CHECK', () => {
    const NAME = 'IMQ_UDP_CLUSTER_MANAGER_ALIVE_CHECK';

    /** Reloads the package, since the variable is only read at load time. */
    function loadWith(value) {
        process.env[NAME] = value;
        try {
            let fake;
            jest.isolateModules(() => {
                fake = require('../../support/fake-package.js').createFakePackage();
            });
            return fake;
        } finally {
            delete process.env[NAME];
        }
    }

    it.each(['1', 'true', 'YES', 'On', '', ' '])('turns the check on when set to %j', value => {
        const fake = loadWith(value);
        fake.createManager();

        expect(fake.api.DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS.useAliveCheck).toBe(true);
        expect(fake.listener.options.correction).toBe(5000);
        expect(fake.logger.warn).not.toHaveBeenCalled();
    });

    it.each(['0', 'false', 'NO', 'Off'])('turns the check off when set to %j', value => {
        const fake = loadWith(value);
        fake.createManager();

        expect(fake.listener.options.correction).toBeNull();
        expect(fake.logger.warn).not.toHaveBeenCalled();
    });

    it('leaves the check on and warns once when set to anything else', () => {
        const fake = loadWith('maybe');
        fake.createManager();
        fake.createManager();

        expect(fake.listener.options.correction).toBe(5000);
        expect(fake.logger.warn).toHaveBeenCalledTimes(1);
        expect(fake.logger.warn).toHaveBeenCalledWith(
            expect.stringContaining(`${NAME} is neither`),
        );
    });

    it('is overridden by the useAliveCheck option', () => {
        const fake = loadWith('off');
        fake.createManager({ useAliveCheck: true, logger: createLogger() });

        expect(fake.listener.options.correction).toBe(5000);
    });
});

describe('environment variables', () => {
    beforeEach(() => jest.replaceProperty(process, 'env', {}));
    afterEach(() => jest.restoreAllMocks());

    it.each([
        ['sets routing.sendTimeout', '500', {}, { sendTimeout: 500 }],
        ['is overridden by routing.sendTimeout', '500', { sendTimeout: 200 }, { sendTimeout: 200 }],
        ["is ignored if it isn't a number", 'soon', { slowAfter: 200 }, { slowAfter: 200 }],
    ])('IMQ_SEND_INIT_TIMEOUT %s', (_, text, routing, result) => {
        process.env.IMQ_SEND_INIT_TIMEOUT = text;

        expect(readManagerOptions({ routing }).settings.routing).toEqual(result);
    });

    it('keyFile and signatures override their variables', () => {
        const options = { keyFile: '/option', signatures: 'require' };

        Object.assign(process.env, { IMQ_FLEET_KEY_FILE: '/env', IMQ_FLEET_SIGNATURES: 'warn' });
        expect(readManagerOptions().settings).toMatchObject({
            keyFile: '/env',
            signatures: 'warn',
        });
        expect(readManagerOptions(options).settings).toMatchObject(options);
    });

    it.each([
        ['an empty IMQ_FLEET_KEY_FILE', { IMQ_FLEET_KEY_FILE: '' }, {}],
        ['an empty IMQ_FLEET_SIGNATURES', { IMQ_FLEET_SIGNATURES: '' }, {}],
        ['a misspelled variable that is empty', { IMQ_FLEET_KEY: '' }, {}],
        ['IMQ_AT_LEAST_ONCE=0', { IMQ_AT_LEAST_ONCE: '0' }, {}],
        ['IMQ_CONCURRENCY on a passive manager', { IMQ_CONCURRENCY: '8' }, { passive: true }],
    ])('%s is silently ignored', (_, env, options) => {
        Object.assign(process.env, env);

        expect(readManagerOptions(options)).toMatchObject({
            settings: { keyFile: null, signatures: 'off' },
            warnings: [],
        });
    });

    it('an announcer signs with IMQ_FLEET_KEY_FILE', () => {
        const fake = createFakePackage();

        process.env.IMQ_FLEET_KEY_FILE = '/keys';
        fake.createAnnouncer().start();
        expect(fake.announcer.options.keyFile).toBe('/keys');
    });
});
