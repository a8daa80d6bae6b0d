'use strict';

const { execFileSync } = require('node:child_process');
const { generateKeyPairSync } = require('node:crypto');
const { mkdtempSync, readFileSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

/**
 * Makes a certificate authority, and a certificate for a server at `addresses` that it has signed.
 *
 * The `openssl` of macOS is LibreSSL. So this uses none of the shortcuts of OpenSSL 3, such as
 * `req -CA`, and does not depend on the system's configuration file.
 *
 * @param {string[]} addresses - IP addresses
 * @param {{ hasOnlyCommonName?: boolean }} [options] - an old-fashioned certificate for `localhost`
 * @returns {{ authority: string, key: string, cert: string }} in PEM
 */
function makeCertificates(addresses, { hasOnlyCommonName = false } = {}) {
    const cwd = mkdtempSync(join(tmpdir(), 'imqueue-certificates-'));
    const openssl = line => execFileSync('openssl', line.split(' '), { cwd, stdio: 'pipe' });
    const names = addresses.map(address => `IP:${address}`).concat('DNS:localhost');
    const make = (name, commonName, signer) => {
        const extensions = `-extfile config -extensions ${name}`;

        writeFileSync(join(cwd, `${name}.key`), makeKey());
        openssl(`req -new -config config -key ${name}.key -subj /CN=${commonName} -out request`);
        openssl(`x509 -req -in request -sha256 -days 2 ${signer} ${extensions} -out ${name}.crt`);
    };

    try {
        writeFileSync(join(cwd, 'config'), configFor(hasOnlyCommonName ? [] : names));
        make('ca', 'authority', '-signkey ca.key');
        make(
            'server',
            hasOnlyCommonName ? 'localhost' : 'kube-apiserver',
            '-CA ca.crt -CAkey ca.key -CAcreateserial',
        );
        const [authority, key, cert] = ['ca.crt', 'server.key', 'server.crt'].map(name =>
            readFileSync(join(cwd, name), 'utf8'),
        );
        return { authority, key, cert };
    } finally {
        rmSync(cwd, { recursive: true });
    }
}

function makeKey() {
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'prime256v1' });

    return privateKey.export({ format: 'pem', type: 'pkcs8' });
}

/** The configuration of `openssl`, with the extensions of both certificates. */
function configFor(serverNames) {
    return `[req]
distinguished_name = subject
[subject]
[ca]
basicConstraints = critical,CA:TRUE
subjectKeyIdentifier = hash
[server]
basicConstraints = critical,CA:FALSE
authorityKeyIdentifier = keyid
${serverNames.length > 0 ? `subjectAltName = ${serverNames}` : ''}
`;
}

module.exports = { makeCertificates };
