// @ts-check
'use strict';

// Translates the option `tls` of a queue, which has the TLS options of Node.js, for the transport.

const { createPrivateKey } = require('node:crypto');
const { readFileSync } = require('node:fs');

/** @typedef {import('node:tls').ConnectionOptions} NodeOptions */

/** Oldest first. The transport has the last two. */
const VERSIONS = ['TLSv1', 'TLSv1.1', 'TLSv1.2', 'TLSv1.3'];

const SUPPORTED = [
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
 * To ignore an option could give a weaker connection than the user wants.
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
            `RustUDPClusterManager cannot honour the option "tls.${name}": ${reason}`,
        );
    };

    for (const [name, value] of Object.entries(options).filter(
        ([, given]) => given !== undefined && given !== null,
    )) {
        if (!SUPPORTED.includes(name)) {
            refuse(name, `it supports only ${SUPPORTED.join(', ')}`);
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

/** The defaults follow the flags of Node.js, such as `--tls-min-v1.3`. */
function allowedVersions(/** @type {NodeOptions} */ { maxVersion, minVersion }) {
    // Not at the top: most services never need this module.
    const { DEFAULT_MAX_VERSION, DEFAULT_MIN_VERSION } = require('node:tls');
    const allowed = VERSIONS.slice(
        VERSIONS.indexOf(minVersion ?? DEFAULT_MIN_VERSION),
        VERSIONS.indexOf(maxVersion ?? DEFAULT_MAX_VERSION) + 1,
    );

    return { allowsTls12: allowed.includes('TLSv1.2'), allowsTls13: allowed.includes('TLSv1.3') };
}

/**
 * The error for a queue whose messages core would carry, although core cannot connect as the user wants.
 *
 * @param {string} queue
 * @param {string} reason - why the transport cannot carry them
 * @param {string} [ownAccess] - a setting of the manager that core does not know. Without one, the queue has `tls`
 */
function fallbackError(queue, reason, ownAccess) {
    const risk = ownAccess
        ? `core would ignore ${ownAccess}`
        : 'core before 3.5 ignores the option "tls" and would send the password in clear text.' +
          ' If your core honours "tls", set the option "discoveryOnly" of the manager';

    return new TypeError(
        `RustUDPClusterManager cannot carry the messages of the queue ${queue}: ${reason}.` +
            ` It does not leave them to core, since ${risk}`,
    );
}

/**
 * A key that cannot be decrypted is passed on as it is. Each connection then fails, and names it.
 *
 * @param {true | NodeOptions} tls
 * @param {(problem: string) => void} onProblem
 * @returns {import('../binding.js').TlsOptions}
 */
function nativeOptions(tls, onProblem) {
    const options = tls === true ? /** @type {NodeOptions} */ ({}) : tls;
    const { ca, cert, key, passphrase, rejectUnauthorized, servername } = options;
    let plainKey = key && pem(key);

    try {
        plainKey &&= pem(
            createPrivateKey({ key: plainKey, passphrase }).export({
                format: 'pem',
                type: 'pkcs8',
            }),
        );
    } catch (error) {
        onProblem(`cannot read the option "tls.key": ${error}`);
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
        // Node.js has warned of that file.
        return tls.rootCertificates;
    }
}

/** Texts or buffers as one text. */
function pem(/** @type {unknown} */ value) {
    const text = (/** @type {unknown} */ one) =>
        String(one instanceof Uint8Array ? Buffer.from(one) : one);

    return [value].flat().map(text).join('\n');
}

module.exports = { checkOptions, fallbackError, nativeOptions };
