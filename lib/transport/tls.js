// @ts-check
'use strict';

// Translates a queue's Node.js-style `tls` option for the transport. Also reads the TLS environment
// variables, which services and the CLI must interpret the same way.

const { createPrivateKey } = require('node:crypto');
const { readFileSync } = require('node:fs');
// Not the global ones: fake timers in a service's tests would stop them.
const { clearInterval, setInterval } = require('node:timers');

const { readFlag } = require('../util/validate.js');

/** @typedef {import('node:tls').ConnectionOptions} NodeOptions */

/**
 * @typedef {object} TlsSettings
 * @property {boolean} isOn - whether all brokers need TLS, and not only those with a `rediss` URL
 * @property {NodeOptions} options
 */

/** The versions that Node.js knows, oldest first. The transport supports only the last two. */
const VERSIONS = ['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3'];

/** How often certificate files are checked for a renewal. */
const RENEWAL_CHECK_MS = 2000;

const SUPPORTED_OPTIONS = [
    'ca',
    'cert',
    'key',
    'maxVersion',
    'minVersion',
    'passphrase',
    'rejectUnauthorized',
    'servername',
];

/**
 * Reads IMQ_REDIS_TLS and IMQ_REDIS_TLS_*, the variables of `@imqueue/core` 3.5 and newer.
 *
 * @param {Record<string, string | undefined>} env
 * @returns {TlsSettings}
 * @throws {RangeError} that names a variable with a bad value, or with an unreadable or incomplete file
 */
function readVariables(env) {
    const flag = (/** @type {string} */ name) => {
        const value = env[name] ? readFlag(env[name], false) : null;

        if (value === undefined) {
            throw new RangeError(`${name} must be 1 or 0`);
        }
        return value ?? undefined;
    };
    const file = (/** @type {string} */ name) =>
        env[name] ? readFile(name, env[name]) : undefined;
    const isOn = flag('IMQ_REDIS_TLS');

    if (isOn === false) {
        return { isOn, options: {} };
    }
    const files = {
        ca: file('IMQ_REDIS_TLS_CA_FILE'),
        cert: file('IMQ_REDIS_TLS_CERT_FILE'),
        key: file('IMQ_REDIS_TLS_KEY_FILE'),
    };
    const options = Object.entries({
        ...files,
        passphrase: env.IMQ_REDIS_TLS_KEY_PASSPHRASE || undefined,
        rejectUnauthorized: flag('IMQ_REDIS_TLS_REJECT_UNAUTHORIZED'),
        servername: env.IMQ_REDIS_TLS_SERVERNAME || undefined,
    });

    return {
        isOn: isOn ?? Object.values(files).some(text => text !== undefined),
        options: Object.fromEntries(options.filter(([, value]) => value !== undefined)),
    };
}

/** @type {(variable: string, path: string) => string} */
function readFile(variable, path) {
    let text;

    try {
        text = readFileSync(path, 'utf8');
    } catch (/** @type {any} */ { code }) {
        // The path could be a misplaced private key.
        // oxlint-disable-next-line preserve-caught-error -- the original error contains the path
        throw new RangeError(`${variable} must be the path of a readable file (${code})`);
    }
    // PEM parsers would use what's left of a cut bundle, and an empty CA file would mean "trust the
    // public authorities".
    if (text.trim() === '' || /^-/m.test(text.split(/^-----END .*-----/m).at(-1) ?? '')) {
        throw new RangeError(`${variable} is the path of an empty or incomplete file`);
    }
    return text;
}

/**
 * Rereads the certificate files, now and then regularly, so that a renewal needs no restart. The
 * timer doesn't keep the process running.
 *
 * @param {() => NodeOptions} read - reads the files. May throw
 * @param {NodeOptions} current - the options in use
 * @param {(options: NodeOptions) => void} apply - gets changed options. Throws if they're unusable,
 *     as when a file is half written
 * @param {(problem: string) => void} onProblem - called once for each problem, until it's fixed
 * @returns {() => void} a function that stops watching
 */
function watchFiles(read, current, apply, onProblem) {
    let applied = JSON.stringify(current);
    let lastProblem = '';
    const check = () => {
        try {
            const options = read();

            if (JSON.stringify(options) !== applied) {
                apply(options);
                applied = JSON.stringify(options);
            }
            lastProblem = '';
        } catch (/** @type {any} */ { message }) {
            if (message !== lastProblem) {
                onProblem(`the previous TLS files stay in use: ${message}`);
            }
            lastProblem = message;
        }
    };
    const timer = setInterval(check, RENEWAL_CHECK_MS).unref();

    check();
    return () => clearInterval(timer);
}

/**
 * Refuses each TLS option that the transport does not support. Ignoring such an option could give a
 * weaker connection than the user wants.
 *
 * @param {unknown} tls - the option of a queue
 * @throws {TypeError} that names an option which the transport cannot honour
 */
function checkOptions(tls) {
    if (!tls) {
        return;
    }
    const options = typeof tls === 'object' ? /** @type {NodeOptions} */ (tls) : {};
    const refuse = (/** @type {string} */ name, /** @type {string} */ reason) => {
        throw new TypeError(
            `RustUDPClusterManager cannot honor the "tls.${name}" option: ${reason}`,
        );
    };

    for (const [name, value] of Object.entries(options).filter(
        ([, given]) => given !== undefined && given !== null,
    )) {
        if (!SUPPORTED_OPTIONS.includes(name)) {
            refuse(name, `it supports only ${SUPPORTED_OPTIONS.join(', ')}`);
        } else if (name === 'key' && Array.isArray(value)) {
            refuse(name, 'it supports only one key');
        } else if (name.endsWith('Version') && !VERSIONS.includes(value)) {
            refuse(name, `it must be one of ${VERSIONS.join(', ')}`);
        }
    }
    if (!Object.values(allowedVersions(options)).includes(true)) {
        refuse(
            'maxVersion',
            'it supports only TLSv1.2 and TLSv1.3, and the range includes neither',
        );
    }
}

/**
 * Which TLS versions the options allow. The defaults follow flags of Node.js such as
 * `--tls-min-v1.3`.
 */
function allowedVersions(/** @type {NodeOptions} */ { maxVersion, minVersion }) {
    // Loaded only here, since most services never need this module.
    const { DEFAULT_MAX_VERSION, DEFAULT_MIN_VERSION } = require('node:tls');
    const allowed = VERSIONS.slice(
        VERSIONS.indexOf(minVersion ?? DEFAULT_MIN_VERSION),
        VERSIONS.indexOf(maxVersion ?? DEFAULT_MAX_VERSION) + 1,
    );

    return { allowsTls12: allowed.includes('TLSv1.2'), allowsTls13: allowed.includes('TLSv1.3') };
}

/**
 * The error for a queue that cannot fall back to discovery only, because core would not use the
 * login or the TLS that the user has set.
 *
 * @param {string} queue
 * @param {string} reason - why the transport cannot carry the messages
 * @param {string} [ownAccess] - describes the setting of the manager that core would ignore.
 *     Without this argument, the problem is the option `tls` of the queue
 */
function fallbackError(queue, reason, ownAccess) {
    const risk = ownAccess
        ? `core would ignore ${ownAccess}`
        : 'core before 3.5 ignores the "tls" option and would send the password in clear ' +
          'text. If your version of core supports "tls", set "discoveryOnly" on the manager';

    return new TypeError(
        `RustUDPClusterManager cannot deliver messages for queue ${queue}: ${reason}. It will ` +
            `not fall back to core, because ${risk}`,
    );
}

/**
 * Converts the option `tls` for the transport, and decrypts its private key. If the key cannot be
 * read, `onProblem` is called, and the key is passed on unchanged. Each connection then fails with
 * an error that names the key.
 *
 * @param {NodeOptions} options
 * @param {(problem: string) => void} onProblem
 * @returns {import('../../binding.js').TlsOptions}
 */
function nativeOptions(options, onProblem) {
    const { ca, cert, key, passphrase, rejectUnauthorized, servername } = options;
    let plainKey = key && pem(key);

    try {
        plainKey &&= pem(
            createPrivateKey({ key: plainKey, passphrase }).export({
                format: 'pem',
                type: 'pkcs8',
            }),
        );
    } catch (/** @type {any} */ error) {
        // The message of a type error would show the passphrase.
        onProblem(`cannot read the "tls.key" option: ${error.reason ?? error.code}`);
    }
    return {
        ...allowedVersions(options),
        ca: pem(ca || trustedByNode()),
        cert: cert ? pem(cert) : undefined,
        key: plainKey || undefined,
        rejectUnauthorized:
            rejectUnauthorized === undefined
                ? process.env.NODE_TLS_REJECT_UNAUTHORIZED !== '0'
                : rejectUnauthorized !== false,
        servername: servername ? String(servername) : undefined,
    };
}

/**
 * The root certificates that Node.js trusts. The transport uses them unless the option has `ca`.
 */
function trustedByNode() {
    const tls = require('node:tls');
    const { NODE_EXTRA_CA_CERTS } = process.env;

    if (tls.getCACertificates) {
        return tls.getCACertificates();
    }
    try {
        return [
            ...tls.rootCertificates,
            NODE_EXTRA_CA_CERTS ? readFileSync(NODE_EXTRA_CA_CERTS) : '',
        ];
    } catch {
        // The file of NODE_EXTRA_CA_CERTS cannot be read. Node.js has already warned of that.
        return tls.rootCertificates;
    }
}

/** Joins a string, a buffer, or an array of these into one PEM text. */
function pem(/** @type {unknown} */ value) {
    const text = (/** @type {unknown} */ part) =>
        String(part instanceof Uint8Array ? Buffer.from(part) : part);

    return [value].flat().map(text).join('\n');
}

module.exports = { checkOptions, fallbackError, nativeOptions, readVariables, watchFiles };
