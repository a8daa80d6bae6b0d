// @ts-check
'use strict';

// Translates the option `tls` of a queue, which has the TLS options of Node.js, for the transport.

const { createPrivateKey } = require('node:crypto');
const { readFileSync } = require('node:fs');

/** @typedef {import('node:tls').ConnectionOptions} NodeOptions */

const SUPPORTED = ['ca', 'cert', 'key', 'passphrase', 'rejectUnauthorized', 'servername'];

/** The name of an option that the transport cannot honour, if there is one. */
function unsupportedOption(/** @type {unknown} */ tls) {
    const isSupported = (/** @type {[string, unknown]} */ [name, value]) =>
        value === undefined ||
        (name === 'minVersion' && value === 'TLSv1.2') ||
        // Several keys are for several algorithms.
        (SUPPORTED.includes(name) && !(name === 'key' && Array.isArray(value)));

    return Object.entries(typeof tls === 'object' && tls ? tls : {}).find(
        one => !isSupported(one),
    )?.[0];
}

/**
 * A key that cannot be decrypted is passed on as it is. Each connection then fails, and names it.
 *
 * @param {true | NodeOptions} tls
 * @param {(problem: string) => void} onProblem
 * @returns {import('../binding.js').TlsOptions}
 */
function nativeOptions(tls, onProblem) {
    const { ca, cert, key, passphrase, rejectUnauthorized, servername } =
        tls === true ? /** @type {NodeOptions} */ ({}) : tls;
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
    // Not at the top: most services never need this module.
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

module.exports = { nativeOptions, unsupportedOption };
