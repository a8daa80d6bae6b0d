'use strict';

const { execFileSync } = require('node:child_process');
const { generateKeyPairSync } = require('node:crypto');
const { mkdtempSync, readFileSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

/**
 * Creates a CA, and a server certificate for `addresses` signed by it.
 *
 * macOS ships LibreSSL as `openssl`, so this avoids OpenSSL 3 shortcuts such as `req -CA`, and
 * doesn't rely on the system's config file.
 *
 * @param {string[]} addresses - IP addresses
 * @param {{ hasOnlyCommonName?: boolean }} [options] - issues a legacy `localhost` certificate
 *     without subject alternative names
 * @returns {{ authority: string, key: string, cert: string }} in PEM format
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

/** Builds an `openssl` config with the extensions for both certificates. */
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
