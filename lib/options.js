'use strict';

// Validates manager and announcer options and fills in defaults. See index.d.ts for each option.

const { randomUUID } = require('node:crypto');
const { isIPv6 } = require('node:net');

const { checkEntries, parseEntry } = require('./discovery/broker-entry.js');
const { MAX_MESSAGE_BYTES } = require('./queue/packet.js');
const validate = require('./util/validate.js');
const { checkConcurrency, copyConcurrency } = require('./queue/concurrency.js');

/** @typedef {import('./util/validate.js').Check} Check */
/** @typedef {Record<string, string | undefined>} Variables */
/** @typedef {import('../index.js').AnnouncerOptions} AnnouncerOptions */
/** @typedef {import('../index.js').RustUDPClusterManagerOptions} ManagerOptions */
/** @typedef {ManagerOptions & { [VARIABLES]?: Variables }} GivenOptions */
/** @typedef {ReturnType<typeof readManagerOptions>['settings']} Settings */

const EVERY_INTERFACE = '255.255.255.255';
const DEFAULT_PORT = 63000;
const DEFAULT_LOGGER = console;

/** Five attempts over 11 to 14 minutes, which outlasts a database restart or failover. */
const DEFAULT_RETRY_DELAYS_MS = [1000, 10_000, 60_000, 600_000];

/** The key under which `clusterOptions()` passes its `env` argument to the manager. */
const VARIABLES = Symbol('variables');

/** Misspelling one of these is an error, since ignoring it would leave the service unprotected. */
const SECURITY_OPTIONS = ['credentials', 'keyFile', 'signatures'];
const SECURITY_VARIABLES = [
    'IMQ_FLEET_KEY_FILE',
    'IMQ_FLEET_SIGNATURES',
    'IMQ_REDIS_TLS_CA_FILE',
    'IMQ_REDIS_TLS_CERT_FILE',
    'IMQ_REDIS_TLS_KEY_FILE',
];

const aliveCheck = validate.readFlag(process.env.IMQ_UDP_CLUSTER_MANAGER_ALIVE_CHECK, true);

/**
 * Deliberately not frozen. As in `@imqueue/core`, services can change the defaults, and each new
 * manager uses the current values.
 *
 * @type {typeof import('../index.js').DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS}
 */
const DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS = {
    port: DEFAULT_PORT,
    address: EVERY_INTERFACE,
    aliveTimeoutCorrection: 5000,
    useAliveCheck: aliveCheck ?? true,
    // Ignored, but accepted for compatibility with core's manager. Only the queue's option matters.
    handleSignals: true,
    logger: DEFAULT_LOGGER,
    discoveryOnly: false,
    maxBrokers: 1024,
    maxMessageBytes: MAX_MESSAGE_BYTES,
    maxOutboxBytes: 64_000_000,
    passive: false,
    atLeastOnce: false,
    skipLateCalls: false,
    relay: true,
};

/** @type {Check} */
const checkLogger = (value, label) => validate.methods(value, label, ['info', 'warn', 'error']);

/** @type {Check} */
const checkAddress = (value, label) => value && validate.ipv4(value, label);

const checkName = validate.datagramField(255);
const checkNames = validate.arrayOf('a string or an array of strings', checkName);

const checkPath = validate.primitive('string', 'a file path', value => value !== '');

/** @type {Check} */
const checkSignatures = validate.primitive('string', "'off', 'warn' or 'require'", value => {
    return ['off', 'warn', 'require'].includes(value);
});

const checkString = validate.primitive('string', 'a string', () => true);

const checkCredentials = validate.primitive('function', 'a function', () => true);

/** The whole list goes to Redis with every retry, so its length is limited. */
const checkRetryDelays = validate.arrayOf(
    'an array of milliseconds',
    validate.number(0, 2 ** 40, 'milliseconds'),
    { mayBeEmpty: true, maxLength: 1000 },
);

/** The transport checks most timings every 50 ms, so it couldn't honor anything under 100 ms. */
const checkTiming = validate.number(100, 2 ** 31, 'milliseconds');

/**
 * The defaults are in crates/transport/src/routing/config.rs.
 *
 * @type {Record<keyof import('../index.js').RoutingOptions, Check>}
 */
const ROUTING_CHECKS = {
    hungAfter: checkTiming,
    resendAfter: checkTiming,
    sendTimeout: checkTiming,
    slowAfter: checkTiming,
    writeTimeout: checkTiming,
};

/** Undocumented timings that our own tests set. */
const INTERNAL_ROUTING_CHECKS = {
    maxOpenFor: checkTiming,
    openFor: checkTiming,
    pingTimeout: checkTiming,
    pollInterval: checkTiming,
    readTimeout: checkTiming,
    requestTimeout: checkTiming,
    skipAfter: validate.number(1, 2 ** 31, 'milliseconds'),
};

/** Options for core's queues and for rpc, which have no effect on a manager. */
const QUEUE_OPTIONS =
    `afterCall beforeCall callTimeout childrenPerCore cleanup cleanupFilter cluster
    clusterManagers compile compressAbove drain drainTimeout echoRequest host local metricsServer
    multiProcess password path prefix publishFanOut publishSettleTime readBatchSize safeDelivery
    safeDeliveryTtl singleQueue timeout tls useGzip username vendor verbose verboseExtended watcher
    watcherCheckDelay watcherPresence wrapCall write`.split(/\s+/);

/** Manager options that can mean something else on a queue, or in a service's own config. */
const AMBIGUOUS_OPTIONS = ['address', 'handleSignals', 'logger', 'name', 'port'];

/** @type {Record<keyof ManagerOptions, Check>} */
const MANAGER_CHECKS = {
    port: validate.integer(1, 65535),
    address: checkAddress,
    limitedAddress: checkAddress,
    aliveTimeoutCorrection: validate.number(0, 2 ** 31, 'milliseconds'),
    brokers: checkEntries,
    concurrency: checkConcurrency,
    credentials: checkCredentials,
    handlerTimeout: validate.number(100, 2 ** 40, 'milliseconds'),
    useAliveCheck: validate.boolean,
    handleSignals: validate.boolean,
    discoveryOnly: validate.boolean,
    keyFile: checkPath,
    logger: checkLogger,
    maxBrokers: validate.integer(1, 1_000_000),
    name: (value, label) => (typeof value === 'string' ? checkName : checkNames)(value, label),
    maxMessageBytes: validate.integer(1_000_000, MAX_MESSAGE_BYTES),
    maxOutboxBytes: validate.integer(1024, 2 ** 32),
    passive: validate.boolean,
    atLeastOnce: validate.boolean,
    relay: validate.boolean,
    retryDelays: checkRetryDelays,
    routing: validate.objectOf(ROUTING_CHECKS, INTERNAL_ROUTING_CHECKS),
    signatures: checkSignatures,
    skipLateCalls: validate.boolean,
    // Ignored, since we have no worker thread.
    workerExecArgv: validate.arrayOf('an array of strings', checkString, { mayBeEmpty: true }),
};

const checkHost = validate.primitive(
    'string',
    'a host name (at most 253 characters) or an IP address, without a port',
    value => /^[^\s\p{Cc}:[\]]{1,253}$/u.test(value) || isIPv6(value),
);

const checkDestination = validate.primitive(
    'string',
    "'host[:port]', with IPv6 in brackets",
    value => validate.readEndpoint(value, DEFAULT_PORT) !== undefined,
);

/**
 * The length limits match the listener's, which drops announcements that exceed them.
 *
 * @type {Record<keyof AnnouncerOptions, Check>}
 */
const ANNOUNCER_CHECKS = {
    host: checkHost,
    port: validate.integer(1, 65535),
    name: checkName,
    id: validate.datagramField(128),
    interval: validate.number(0.01, 86_400, 'seconds'),
    transport: validate.primitive('string', "'plain' or 'tls'", value => {
        return value === 'plain' || value === 'tls';
    }),
    destinations: validate.arrayOf("an array of 'host[:port]'", checkDestination),
    keyFile: checkPath,
    logger: checkLogger,
};

/**
 * Validates a manager's options and turns them into settings.
 *
 * @param {GivenOptions | null} [given]
 * @throws {TypeError} if an option has the wrong type
 * @throws {RangeError} if an option is out of range
 */
function readManagerOptions(given) {
    const defaults = DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS;
    const { options, warnings } = readOptions(given ?? {}, defaults, MANAGER_CHECKS);
    const readEnv = () => withProcessEnv(given?.[VARIABLES]);
    const env = readEnv();
    const { address, limitedAddress } = options;
    const isEveryInterface = !address || address === '0.0.0.0' || address === limitedAddress;

    rejectMisspelledVariables({ IMQ_FLEET_KEY_FILE: options.keyFile, ...env });
    for (const name of /** @type {const} */ ([
        'concurrency',
        'handlerTimeout',
        'atLeastOnce',
        'routing',
        'skipLateCalls',
    ])) {
        if (options[name] && options.discoveryOnly) {
            throw new RangeError(
                `option "${name}" needs the transport, which "discoveryOnly" disables`,
            );
        }
    }
    if (options.retryDelays && !options.atLeastOnce) {
        throw new RangeError(
            'option "retryDelays" needs "atLeastOnce", without which a failed job is dropped',
        );
    }
    const entries = options.brokers?.map(text => parseEntry(text, 'an entry')) ?? [];
    const accessSetting = findAccessSetting(options, entries);

    if (accessSetting && options.discoveryOnly) {
        throw new RangeError(
            `${accessSetting} needs the transport, which "discoveryOnly" disables`,
        );
    }
    if (aliveCheck === undefined && given?.useAliveCheck === undefined) {
        warnings.push(
            'IMQ_UDP_CLUSTER_MANAGER_ALIVE_CHECK is neither ' +
                '1/true/yes/on nor 0/false/no/off; treating it as on',
        );
    }
    for (const variable of options.passive ? [] : findIgnoredVariables(given ?? {})) {
        warnings.push(
            `${variable} is ignored; to use it, create the manager with clusterOptions()`,
        );
    }
    return {
        // A service can also choose a logger by changing the default.
        hasOwnLogger: given?.logger !== undefined || options.logger !== DEFAULT_LOGGER,
        logger: options.logger,
        readEnv,
        settings: Object.freeze({
            port: options.port,
            address: isEveryInterface ? EVERY_INTERFACE : address,
            brokers: options.brokers && entries,
            credentials: options.credentials,
            // With a broker list, only open the UDP port if the user set `port` explicitly.
            listens: !options.brokers || given?.port !== undefined,
            concurrency: copyConcurrency(options.concurrency),
            discoveryOnly: options.discoveryOnly,
            handlerTimeout: options.handlerTimeout,
            maxMessageBytes: options.maxMessageBytes,
            maxOutboxBytes: options.maxOutboxBytes,
            atLeastOnce: options.atLeastOnce,
            relay: options.relay,
            retryDelays: [...(options.retryDelays ?? DEFAULT_RETRY_DELAYS_MS)],
            routing: readRouting(options, env),
            skipLateCalls: options.skipLateCalls,
            passive: options.passive,
            // The grace period for a late heartbeat. `null` means that brokers never time out.
            correction: options.useAliveCheck ? options.aliveTimeoutCorrection : null,
            maxBrokers: options.maxBrokers,
            // Sorted so that managers with the same names share a native fleet, whatever the order.
            names: [...new Set([options.name ?? []].flat())].sort(),
            ...readSignatures(options, env),
        }),
        warnings,
    };
}

/** Falls back to `process.env` for variables that are unset or empty. @returns {Variables} */
function withProcessEnv(/** @type {Variables} */ env = {}) {
    const set = Object.entries(env).filter(([, value]) => value);

    return { ...process.env, ...Object.fromEntries(set) };
}

function rejectMisspelledVariables(/** @type {Variables} */ env) {
    for (const name of Object.keys(env).filter(key => /^IMQ/i.test(key) && env[key])) {
        const suggestion =
            SECURITY_VARIABLES.find(variable => variable === `${name}_FILE`) ??
            validate.didYouMean(name, SECURITY_VARIABLES);

        if (suggestion && !env[suggestion]) {
            throw new RangeError(`unknown variable ${name}; did you mean ${suggestion}?`);
        }
    }
}

/**
 * Looks for credentials or TLS configured on the manager. Core only reads a queue's own settings,
 * so if there are any, it must not deliver the messages.
 *
 * @param {ManagerOptions} options
 * @param {import('./discovery/broker-entry.js').Entry[]} entries
 * @returns {string | undefined} a description of the first one found
 */
function findAccessSetting(options, entries) {
    const entry = entries.find(({ credentials, usesTls }) => credentials || usesTls);

    if (entry) {
        return entry.usesTls ? `TLS for ${entry.shown}` : `authentication for ${entry.shown}`;
    }
    return options.credentials && 'option "credentials"';
}

/**
 * Returns the `routing` timings that are set. As in core 3.x, `sendTimeout` defaults to
 * IMQ_SEND_INIT_TIMEOUT.
 */
function readRouting(/** @type {ManagerOptions} */ { routing = {} }, /** @type {Variables} */ env) {
    const sendTimeout = routing.sendTimeout ?? Number(env.IMQ_SEND_INIT_TIMEOUT);

    const timings = Object.entries({ ...routing, sendTimeout }).filter(([, ms]) => ms > 0);

    // The addon also reads inherited keys, and some libraries add to `Object.prototype`.
    return Object.setPrototypeOf(Object.fromEntries(timings), null);
}

/** Reads `keyFile` and `signatures`. An option takes precedence over its environment variable. */
function readSignatures(/** @type {ManagerOptions} */ options, /** @type {Variables} */ env) {
    const { IMQ_FLEET_KEY_FILE, IMQ_FLEET_SIGNATURES } = env;
    const keyFile = options.keyFile ?? (IMQ_FLEET_KEY_FILE || null);
    let signatures = options.signatures;

    if (signatures === undefined && IMQ_FLEET_SIGNATURES) {
        checkSignatures(IMQ_FLEET_SIGNATURES, 'IMQ_FLEET_SIGNATURES');
        signatures = /** @type {ManagerOptions['signatures']} */ (IMQ_FLEET_SIGNATURES);
    }
    const isUnsignedByDefault = !signatures && !keyFile;

    signatures ??= keyFile ? 'require' : 'off';
    if (signatures !== 'off' && !keyFile) {
        throw new RangeError(
            `"signatures" is ${JSON.stringify(signatures)}, but there are no keys: set the ` +
                '"keyFile" option or IMQ_FLEET_KEY_FILE',
        );
    }
    return { isUnsignedByDefault, keyFile, signatures };
}

/**
 * Validates an announcer's options and turns them into settings.
 *
 * @param {AnnouncerOptions} given
 * @throws {TypeError} if an option has the wrong type, or host or port is missing
 * @throws {RangeError} if an option is out of range
 */
function readAnnouncerOptions(given) {
    const defaults = {
        name: 'imq-broker',
        id: randomUUID(),
        interval: 1,
        destinations: [`${EVERY_INTERFACE}:${DEFAULT_PORT}`],
        keyFile: process.env.IMQ_FLEET_KEY_FILE || undefined,
        logger: console,
    };
    const required = ['host', 'port'];
    const { options, warnings } = readOptions(given ?? {}, defaults, ANNOUNCER_CHECKS, required);
    const { logger, ...settings } = options;

    rejectMisspelledVariables({ IMQ_FLEET_KEY_FILE: options.keyFile, ...process.env });
    return { logger, settings, warnings };
}

/**
 * Fills in defaults and validates every option. Unknown options only cause a warning, so that a
 * service still starts after switching from core's manager to ours. Misspelled security options are
 * the exception, and throw.
 *
 * @template {Record<string, any>} Given
 * @template {Record<string, any>} Defaults
 * @param {Given} given
 * @param {Defaults} defaults
 * @param {Record<string, Check>} checks - a check for every known option
 * @param {string[]} [required]
 * @returns {{ options: Given & Defaults, warnings: string[] }}
 */
function readOptions(given, defaults, checks, required = []) {
    if (typeof given !== 'object' || Array.isArray(given)) {
        throw new TypeError(validate.mismatch('options', 'an object', given));
    }
    /** @type {any} */
    const options = { ...defaults };
    const warnings = [];

    for (const [name, value] of Object.entries(given)) {
        if (!Object.hasOwn(checks, name)) {
            const suggestion = suggestOption(name, checks);

            if (
                suggestion
                    ? SECURITY_OPTIONS.includes(suggestion)
                    : /^(tls|ssl)$/i.test(name) && value
            ) {
                throw new TypeError(`unknown option "${name}"${hintFor(name, suggestion)}`);
            }
            warnings.push(`unknown option "${name}" is ignored${hintFor(name, suggestion)}`);
        } else if (value !== undefined) {
            options[name] = value;
        }
    }
    for (const [name, checkOption] of Object.entries(checks)) {
        if (options[name] !== undefined || required.includes(name)) {
            checkOption(options[name], `option "${name}"`);
        }
    }
    return { options, warnings };
}

/** @type {(unknownName: string, checks: Record<string, Check>) => string | undefined} */
function suggestOption(unknownName, checks) {
    const names = QUEUE_OPTIONS.includes(unknownName) ? [] : Object.keys(checks);
    // Also catch longer names, such as `keyFilePath` or `requireSignatures`.
    const isPart = (/** @type {string} */ name) =>
        SECURITY_OPTIONS.includes(name) && unknownName.toLowerCase().includes(name.toLowerCase());

    return validate.didYouMean(unknownName, names) ?? names.find(isPart);
}

/** @type {(unknownName: string, suggestion?: string) => string} */
function hintFor(unknownName, suggestion) {
    if (QUEUE_OPTIONS.includes(unknownName)) {
        return '; it belongs in the options of the service, client or queue';
    }
    return suggestion ? `; did you mean "${suggestion}"?` : '';
}

/** Lists the manager options that were passed to a queue, where they have no effect. */
function findMisplacedOptions(/** @type {Record<string, any>} */ queueOptions) {
    return Object.keys(MANAGER_CHECKS).filter(
        name => queueOptions[name] !== undefined && !AMBIGUOUS_OPTIONS.includes(name),
    );
}

/**
 * Lists the environment variables that are on but have no effect, because only `clusterOptions()`
 * reads them.
 */
function findIgnoredVariables(/** @type {ManagerOptions} */ { atLeastOnce, concurrency }) {
    const isOn = (/** @type {string} */ name) =>
        validate.readFlag(process.env[name], false) !== false;

    return Object.entries({ IMQ_AT_LEAST_ONCE: atLeastOnce, IMQ_CONCURRENCY: concurrency })
        .filter(([name, option]) => option === undefined && isOn(name))
        .map(([name]) => name);
}

exports.DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS = DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS;
exports.MANAGER_CHECKS = MANAGER_CHECKS;
exports.VARIABLES = VARIABLES;
exports.findIgnoredVariables = findIgnoredVariables;
exports.findMisplacedOptions = findMisplacedOptions;
exports.readAnnouncerOptions = readAnnouncerOptions;
exports.readManagerOptions = readManagerOptions;
exports.readOptions = readOptions;
exports.readSignatures = readSignatures;
exports.rejectMisspelledVariables = rejectMisspelledVariables;
