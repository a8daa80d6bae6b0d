// @ts-check
'use strict';

// Validates manager and announcer options and fills in defaults. See index.d.ts for each option.

const { randomUUID } = require('node:crypto');
const { isIPv6 } = require('node:net');

const { checkEntries, parseEntry } = require('./discovery/broker-entry.js');
const { MAX_MESSAGE_BYTES } = require('./queue/packet.js');
const validate = require('./util/validate.js');

/** @typedef {import('./util/validate.js').Check} Check */
/** @typedef {Record<string, string | undefined>} Variables */
/** @typedef {import('../index.js').AnnouncerOptions} AnnouncerOptions */
/** @typedef {import('../index.js').RustUDPClusterManagerOptions} ManagerOptions */

const EVERY_INTERFACE = '255.255.255.255';
const DEFAULT_PORT = 63000;

/** The key under which `clusterOptions()` passes its `env` argument to the manager. */
const VARIABLES = Symbol('variables');

/** Ignoring a misspelled one of these would leave a service unprotected, so that's an error. */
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
 * The object is not frozen: as in `@imqueue/core`, a service may change it, and each constructor
 * reads the current values.
 *
 * @type {typeof import('../index.js').DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS}
 */
const DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS = {
    port: DEFAULT_PORT,
    address: EVERY_INTERFACE,
    aliveTimeoutCorrection: 5000,
    useAliveCheck: aliveCheck ?? true,
    // Accepted for compatibility with core's manager, and ignored. The option of the queue counts.
    handleSignals: true,
    logger: console,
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

const checkName = validate.text(255);
const checkNames = validate.arrayOf('a string or an array of strings', checkName);

const checkPath = validate.primitive('string', 'a file path', value => value !== '');

/** @type {Check} */
const checkSignatures = validate.primitive('string', "'off', 'warn' or 'require'", value => {
    return ['off', 'warn', 'require'].includes(value);
});

const checkCredentials = validate.primitive('function', 'a function', () => true);

/**
 * The transport checks most timings only every 50 ms, so less than 100 ms would not be honoured.
 */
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

/** The options of core's queues and of rpc, which have no effect on a manager. */
const QUEUE_OPTIONS =
    `afterCall beforeCall callTimeout childrenPerCore cleanup cleanupFilter cluster
    clusterManagers compile compressAbove drain drainTimeout host metricsServer multiProcess password
    path prefix publishFanOut publishSettleTime safeDelivery safeDeliveryTtl singleQueue timeout tls
    useGzip username vendor verbose verboseExtended watcherCheckDelay wrapCall write`.split(/\s+/);

/** Manager options that can mean something else on a queue, or in a service's own config. */
const AMBIGUOUS_OPTIONS = ['address', 'handleSignals', 'logger', 'name', 'port'];

/** @type {Record<keyof ManagerOptions, Check>} */
const MANAGER_CHECKS = {
    port: validate.integer(1, 65535),
    address: checkAddress,
    limitedAddress: checkAddress,
    aliveTimeoutCorrection: validate.number(0, 2 ** 31, 'milliseconds'),
    brokers: checkEntries,
    concurrency: validate.integer(1, 1_000_000),
    credentials: checkCredentials,
    handlerTimeout: validate.number(100, 2 ** 40, 'milliseconds'),
    useAliveCheck: validate.boolean,
    handleSignals: validate.boolean,
    discoveryOnly: validate.boolean,
    keyFile: checkPath,
    logger: checkLogger,
    maxBrokers: validate.integer(1, 1_000_000),
    name: (value, label) => (typeof value === 'string' ? checkName : checkNames)(value, label),
    maxMessageBytes: validate.integer(1_000_000, 2 ** 29),
    maxOutboxBytes: validate.integer(1024, 2 ** 32),
    passive: validate.boolean,
    atLeastOnce: validate.boolean,
    relay: validate.boolean,
    routing: validate.objectOf(ROUTING_CHECKS, INTERNAL_ROUTING_CHECKS),
    signatures: checkSignatures,
    skipLateCalls: validate.boolean,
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
 * The limits on the texts are those of the listeners, which drop an announcement that exceeds them.
 *
 * @type {Record<keyof AnnouncerOptions, Check>}
 */
const ANNOUNCER_CHECKS = {
    host: checkHost,
    port: validate.integer(1, 65535),
    name: checkName,
    id: validate.text(128),
    interval: validate.number(0.01, 86_400, 'seconds'),
    transport: validate.primitive('string', "'plain' or 'tls'", value => {
        return value === 'plain' || value === 'tls';
    }),
    destinations: validate.arrayOf("an array of 'host[:port]'", checkDestination),
    keyFile: checkPath,
    logger: checkLogger,
};

/**
 * Reads the options of a cluster manager.
 *
 * @param {ManagerOptions & { [VARIABLES]?: Variables } | null} [given] - as the user wrote them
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

    refuseMisspelledVariables({ IMQ_FLEET_KEY_FILE: options.keyFile, ...env });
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
    const entries = options.brokers?.map(text => parseEntry(text, 'an entry')) ?? [];
    const ownAccess = describeOwnAccess(options, entries);

    if (ownAccess && options.discoveryOnly) {
        throw new RangeError(`${ownAccess} needs the transport, which "discoveryOnly" disables`);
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
        logger: options.logger,
        readEnv,
        settings: {
            port: options.port,
            address: isEveryInterface ? EVERY_INTERFACE : address,
            brokers: options.brokers && entries,
            credentials: options.credentials,
            ownAccess,
            // With a list, the UDP port is opened only if the option `port` is given.
            listens: !options.brokers || given?.port !== undefined,
            concurrency: options.concurrency,
            discoveryOnly: options.discoveryOnly,
            handlerTimeout: options.handlerTimeout,
            maxMessageBytes: options.maxMessageBytes,
            maxOutboxBytes: options.maxOutboxBytes,
            atLeastOnce: options.atLeastOnce,
            relay: options.relay,
            routing: readRouting(options, env),
            skipLateCalls: options.skipLateCalls,
            passive: options.passive,
            // The grace period for a late heartbeat. With `null`, a broker never lapses.
            correction: options.useAliveCheck ? options.aliveTimeoutCorrection : null,
            maxBrokers: options.maxBrokers,
            // Sorted, so that managers with the same names share one native fleet, in any order of
            // the names.
            names: [...new Set([options.name ?? []].flat())].sort(),
            ...readSignatures(options, env),
        },
        warnings,
    };
}

/** Fills in the variables that are missing or empty from `process.env`. @returns {Variables} */
function withProcessEnv(/** @type {Variables} */ env = {}) {
    const set = Object.entries(env).filter(([, value]) => value);

    return { ...process.env, ...Object.fromEntries(set) };
}

function refuseMisspelledVariables(/** @type {Variables} */ env) {
    for (const name of Object.keys(env).filter(key => /^IMQ/i.test(key) && env[key])) {
        const meant =
            SECURITY_VARIABLES.find(variable => variable === `${name}_FILE`) ??
            validate.didYouMean(name, SECURITY_VARIABLES);

        if (meant && !env[meant]) {
            throw new RangeError(`unknown variable ${name}; did you mean ${meant}?`);
        }
    }
}

/**
 * Looks for a login or TLS setting that belongs to the manager. Core knows only those of a queue,
 * so with such a setting, core must never carry the messages.
 *
 * @param {ManagerOptions} options
 * @param {import('./discovery/broker-entry.js').Entry[]} entries
 * @returns {string | undefined} the first such setting, in words
 */
function describeOwnAccess({ credentials }, entries) {
    const entry = entries.find(({ login, usesTls }) => login || usesTls);

    if (entry) {
        return entry.usesTls ? `TLS for ${entry.shown}` : `authentication for ${entry.shown}`;
    }
    return credentials && 'option "credentials"';
}

/**
 * The timings of the option `routing` that are set. As in core 3.x, IMQ_SEND_INIT_TIMEOUT is the
 * default of `sendTimeout`.
 */
function readRouting(/** @type {ManagerOptions} */ { routing = {} }, /** @type {Variables} */ env) {
    const sendTimeout = routing.sendTimeout ?? Number(env.IMQ_SEND_INIT_TIMEOUT);

    return Object.fromEntries(
        Object.entries({ ...routing, sendTimeout }).filter(([, ms]) => ms > 0),
    );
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
 * Reads the options of an announcer.
 *
 * @param {AnnouncerOptions} given - as the user wrote them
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

    refuseMisspelledVariables({ IMQ_FLEET_KEY_FILE: options.keyFile, ...process.env });
    return { logger, settings, warnings };
}

/**
 * Fills in the defaults, and checks all options. An unknown option only causes a warning, so that a
 * service still starts after it has switched from core's manager to ours. Security options are the
 * exception.
 *
 * @template {Record<string, any>} Given
 * @template {Record<string, any>} Defaults
 * @param {Given} given
 * @param {Defaults} defaults
 * @param {Record<string, Check>} checks - for each option that exists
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
            const meant = findMeantOption(name, checks);

            if (meant ? SECURITY_OPTIONS.includes(meant) : /^(tls|ssl)$/i.test(name) && value) {
                throw new TypeError(`unknown option "${name}"${hintFor(name, meant)}`);
            }
            warnings.push(`unknown option "${name}" is ignored${hintFor(name, meant)}`);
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
function findMeantOption(unknownName, checks) {
    const names = QUEUE_OPTIONS.includes(unknownName) ? [] : Object.keys(checks);
    // Such as `keyFilePath` or `requireSignatures`.
    const isPart = (/** @type {string} */ name) =>
        SECURITY_OPTIONS.includes(name) && unknownName.toLowerCase().includes(name.toLowerCase());

    return validate.didYouMean(unknownName, names) ?? names.find(isPart);
}

/** @type {(unknownName: string, meant?: string) => string} */
function hintFor(unknownName, meant) {
    if (QUEUE_OPTIONS.includes(unknownName)) {
        return '; it belongs in the options of the service, client or queue';
    }
    return meant ? `; did you mean "${meant}"?` : '';
}

/** Returns the names of the manager options among a queue's options, where they have no effect. */
function findMisplacedOptions(/** @type {Record<string, any>} */ queueOptions) {
    return Object.keys(MANAGER_CHECKS).filter(
        name => queueOptions[name] !== undefined && !AMBIGUOUS_OPTIONS.includes(name),
    );
}

/** Returns the names of the variables that ask for a feature that these options don't mention. */
function findIgnoredVariables(/** @type {ManagerOptions} */ { atLeastOnce, concurrency }) {
    const isOn = (/** @type {string} */ name) =>
        validate.readFlag(process.env[name], false) !== false;

    return Object.entries({ IMQ_AT_LEAST_ONCE: atLeastOnce, IMQ_CONCURRENCY: concurrency })
        .filter(([name, option]) => option === undefined && isOn(name))
        .map(([name]) => name);
}

module.exports = {
    DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS,
    MANAGER_CHECKS,
    VARIABLES,
    findIgnoredVariables,
    findMisplacedOptions,
    readAnnouncerOptions,
    readManagerOptions,
    readOptions,
};
