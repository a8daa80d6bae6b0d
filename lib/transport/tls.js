'use strict';

// Translates a queue's Node.js-style `tls` option for the transport. Also reads the TLS environment
// variables, which services and the CLI must interpret the same way.

const { createPrivateKey } = require('node:crypto');
const { readFileSync, statSync } = require('node:fs');
// Imported so that fake timers in the user's tests can't replace them.
const { clearInterval, setInterval } = require('node:timers');

const { readFlag } = require('../util/validate.js');

/** @typedef {import('node:tls').ConnectionOptions} NodeOptions */

/**
 * @typedef {object} TlsSettings
 * @property {boolean} isOn - whether to use TLS for every broker, not just those with `rediss://`
 *     URLs
 * @property {NodeOptions} options
 */

/** The versions that Node.js recognizes, oldest first. The transport only supports the last two. */
const VERSIONS = ['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3'];

/** How often to check for renewed certificate files. */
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

/** Every version of the variables and their files that `isCopyOfVariables` has seen. */
const readings = new Set();

/**
 * Reads IMQ_REDIS_TLS and IMQ_REDIS_TLS_*, which `@imqueue/core` introduced in 3.5.
 *
 * @param {Record<string, string | undefined>} env
 * @returns {TlsSettings}
 * @throws {RangeError} if a variable is invalid, or points to an unreadable or incomplete file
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
        passphrase: env.IMQ_REDIS_TLS_KEY_PASSPHRASE?.trim() || undefined,
        rejectUnauthorized: flag('IMQ_REDIS_TLS_REJECT_UNAUTHORIZED'),
        servername: env.IMQ_REDIS_TLS_SERVERNAME?.trim() || undefined,
    });

    return {
        isOn: isOn ?? Object.values(files).some(text => text !== undefined),
        options: Object.fromEntries(options.filter(([, value]) => value !== undefined)),
    };
}

/**
 * Whether a queue's `tls` option only repeats the variables. Core 3.5 and newer fills it in from
 * `process.env`, and keeps passing its first reading after the files have been renewed.
 */
function isCopyOfVariables(/** @type {unknown} */ option) {
    const variables = Object.entries(process.env).filter(([name]) =>
        name.startsWith('IMQ_REDIS_TLS'),
    );
    const identify = (/** @type {any} */ options) =>
        JSON.stringify([variables, SUPPORTED_OPTIONS.map(name => pem(options[name]))]);

    if (typeof option !== 'object' || variables.length === 0) {
        return false;
    }
    try {
        readings.add(identify(readVariables(process.env).options));
    } catch {
        // The files may be in the middle of a renewal, but an earlier reading can still match.
    }
    return readings.has(identify(option));
}

/** @type {(variable: string, path: string) => string} */
function readFile(variable, path) {
    let text;

    try {
        // Both core and we read the file repeatedly, so a pipe would block the event loop for good.
        text = statSync(path).isFile() ? readFileSync(path, 'utf8') : undefined;
    } catch (/** @type {any} */ { code }) {
        // Leave out the path, which could be a private key set by mistake.
        // oxlint-disable-next-line preserve-caught-error -- the original error contains the path
        throw new RangeError(`${variable} must be the path to a readable file (${code})`);
    }
    if (text === undefined) {
        throw new RangeError(
            `${variable} must be the path to a regular file, not a pipe or a folder`,
        );
    }
    // PEM parsers would accept what's left of a truncated bundle, and an empty CA file would mean
    // "trust the public CAs".
    if (text.trim() === '' || isTruncated(text)) {
        throw new RangeError(`${variable} points to an empty or incomplete file`);
    }
    return text;
}

/** Whether a PEM file's last block is cut short. Other text, such as OpenSSL's output, is fine. */
function isTruncated(/** @type {string} */ text) {
    const rest = text.split(/^-----END .*-----/m).at(-1) ?? '';

    return /^-----B/m.test(rest) || /^\s*-+$/.test(rest);
}

/**
 * Rereads the certificate files immediately and then periodically, so that renewing them doesn't
 * require a restart. The timer doesn't keep the process alive.
 *
 * @param {() => NodeOptions} read - reads the files, and may throw
 * @param {NodeOptions} current - the options in use
 * @param {(options: NodeOptions) => void} apply - called when the options change. Throws if they're
 *     unusable, for example because a file is half written
 * @param {(problem: string) => void} onProblem - called once per problem, rather than on every
 *     check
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
                onProblem(`keeping the previous TLS files: ${message}`);
            }
            lastProblem = message;
        }
    };
    const timer = setInterval(check, RENEWAL_CHECK_MS).unref();

    check();
    return () => clearInterval(timer);
}

/**
 * Rejects TLS options that the transport doesn't support, since ignoring one could leave the
 * connection less secure than the user intended.
 *
 * @param {unknown} tls - a queue's `tls` option
 * @throws {TypeError} if an option can't be honored
 */
function checkOptions(tls) {
    if (!tls) {
        return;
    }
    const options = typeof tls === 'object' ? /** @type {NodeOptions} */ (tls) : {};
    const reject = (/** @type {string} */ name, /** @type {string} */ reason) => {
        throw new TypeError(
            `RustUDPClusterManager cannot honor the "tls.${name}" option: ${reason}`,
        );
    };

    for (const [name, value] of Object.entries(options).filter(
        ([, given]) => given !== undefined && given !== null,
    )) {
        if (!SUPPORTED_OPTIONS.includes(name)) {
            reject(name, `the supported options are ${SUPPORTED_OPTIONS.join(', ')}`);
        } else if (name === 'key' && Array.isArray(value)) {
            reject(name, 'only one key is supported');
        } else if (name.endsWith('Version') && !VERSIONS.includes(value)) {
            reject(name, `it must be one of ${VERSIONS.join(', ')}`);
        }
    }
    if (!Object.values(allowedVersions(options)).includes(true)) {
        reject('maxVersion', 'the version range must include TLSv1.2 or TLSv1.3');
    }
}

/**
 * Works out which TLS versions are allowed. The defaults follow Node.js flags such as
 * `--tls-min-v1.3`.
 */
function allowedVersions(/** @type {NodeOptions} */ { maxVersion, minVersion }) {
    // Loaded lazily, since most services never need it.
    const { DEFAULT_MAX_VERSION, DEFAULT_MIN_VERSION } = require('node:tls');
    const allowed = VERSIONS.slice(
        VERSIONS.indexOf(minVersion ?? DEFAULT_MIN_VERSION),
        VERSIONS.indexOf(maxVersion ?? DEFAULT_MAX_VERSION) + 1,
    );

    return { allowsTls12: allowed.includes('TLSv1.2'), allowsTls13: allowed.includes('TLSv1.3') };
}

/**
 * Converts the `tls` option for the transport, decrypting the private key. If the key is
 * unreadable, this calls `onProblem` and passes it through unchanged, so every connection fails
 * with an error that points to the key.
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
        // Avoid `error.message`, since a type error would reveal the passphrase.
        onProblem(`cannot read the "tls.key" option: ${error.reason ?? error.code}`);
    }
    return {
        ...allowedVersions(options),
        ca: pem(ca || require('node:tls').getCACertificates()),
        cert: cert ? pem(cert) : undefined,
        key: plainKey || undefined,
        rejectUnauthorized:
            rejectUnauthorized === undefined
                ? process.env.NODE_TLS_REJECT_UNAUTHORIZED !== '0'
                : rejectUnauthorized !== false,
        servername: servername ? String(servername) : undefined,
    };
}

/** Joins a string, a buffer or an array of them into one PEM string. */
function pem(/** @type {unknown} */ value) {
    const text = (/** @type {unknown} */ part) =>
        String(part instanceof Uint8Array ? Buffer.from(part) : part);

    return [value].flat().map(text).join('\n');
}

module.exports = { checkOptions, isCopyOfVariables, nativeOptions, readVariables, watchFiles };
