'use strict';

const { generateKeyPairSync } = require('node:crypto');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { devNull, tmpdir } = require('node:os');
const { join } = require('node:path');

const nodeTls = {};

jest.mock('node:tls', () => nodeTls);

const { checkOptions, nativeOptions, readVariables } = require('../../../../lib/transport/tls.js');

let directory;

function fileWith(text) {
    writeFileSync(join(directory, 'file'), text);
    return join(directory, 'file');
}

beforeAll(() => {
    directory = mkdtempSync(join(tmpdir(), 'imqueue-tls-'));
});
afterAll(() => rmSync(directory, { recursive: true }));
beforeEach(() => {
    jest.replaceProperty(process, 'env', {});
    Object.assign(nodeTls, {
        DEFAULT_MAX_VERSION: 'TLSv1.3',
        DEFAULT_MIN_VERSION: 'TLSv1.2',
        getCACertificates: () => ['root', 'system'],
    });
});
afterEach(() => jest.restoreAllMocks());

describe('a CA bundle', () => {
    const block = '-----BEGIN CERTIFICATE-----\r\nAAAA\r\n-----END CERTIFICATE-----\r\n';
    const read = text => () => readVariables({ IMQ_REDIS_TLS_CA_FILE: fileWith(text) });

    it.each([
        ['is blank', ' '],
        ['has a truncated END line', block.slice(0, -6)],
        ['ends in stray dashes', `${block}---`],
        ['has a truncated second certificate', block + block.slice(0, 32)],
    ])('is rejected if it %s', (_, text) => expect(read(text)).toThrow('empty or incomplete'));

    it("is rejected if it isn't a regular file, since rereading a pipe would block", () => {
        expect(() => readVariables({ IMQ_REDIS_TLS_CA_FILE: devNull })).toThrow(
            'IMQ_REDIS_TLS_CA_FILE must be the path to a regular file',
        );
    });

    it.each(['', '\n'])('may be the output of `openssl s_client`, ending in %j', end => {
        expect(
            read(`---\nCertificate chain\n${block}---\nVerification: OK\n---${end}`),
        ).not.toThrow();
    });

    it('may contain comments', () => {
        expect(read(`# first\n${block}# second\n${block}# end`)).not.toThrow();
    });
});

describe('nativeOptions', () => {
    const { privateKey } = generateKeyPairSync('ed25519');
    const pem = options => privateKey.export({ format: 'pem', type: 'pkcs8', ...options });
    const key = pem({ cipher: 'aes-128-cbc', passphrase: 'secret' });

    it('verifies certificates by default, against the roots that Node.js trusts', () => {
        expect(nativeOptions({})).toEqual({
            allowsTls12: true,
            allowsTls13: true,
            ca: 'root\nsystem',
            rejectUnauthorized: true,
        });
    });

    it.each([
        ['skips verification with rejectUnauthorized: false', false, '1', false],
        ['skips verification with NODE_TLS_REJECT_UNAUTHORIZED=0', undefined, '0', false],
        ['still verifies with NODE_TLS_REJECT_UNAUTHORIZED=false', undefined, 'false', true],
        ['prefers rejectUnauthorized: true over NODE_TLS_REJECT_UNAUTHORIZED=0', true, '0', true],
        [
            'still verifies with rejectUnauthorized: null, despite NODE_TLS_REJECT_UNAUTHORIZED=0',
            null,
            '0',
            true,
        ],
        ['still verifies with rejectUnauthorized: 0', 0, '1', true],
    ])('%s', (_, option, variable, verifies) => {
        process.env.NODE_TLS_REJECT_UNAUTHORIZED = variable;

        expect(nativeOptions({ rejectUnauthorized: option }).rejectUnauthorized).toBe(verifies);
    });

    it('uses only the given certificates, as strings, bytes or arrays', () => {
        const ca = ['a', Buffer.from('b'), Uint8Array.from(Buffer.from('c'))];

        expect(nativeOptions({ ca, cert: Buffer.from('mine'), servername: 'redis' })).toMatchObject(
            { ca: 'a\nb\nc', cert: 'mine', servername: 'redis' },
        );
    });

    it.each([
        ['minVersion', 'DEFAULT_MIN_VERSION', 'TLSv1.3', { allowsTls12: false, allowsTls13: true }],
        ['maxVersion', 'DEFAULT_MAX_VERSION', 'TLSv1.2', { allowsTls12: true, allowsTls13: false }],
    ])("honors %s, and defaults to Node's %s", (option, nodeDefault, version, expected) => {
        expect(nativeOptions({ [option]: version })).toMatchObject(expected);

        nodeTls[nodeDefault] = version;
        expect(nativeOptions({})).toMatchObject(expected);
    });

    it('decrypts the private key', () => {
        expect(nativeOptions({ key: Buffer.from(key), passphrase: 'secret' }).key).toBe(pem());
    });

    it("reports a key that it can't decrypt, and passes it on unchanged", () => {
        const onProblem = jest.fn();

        expect(nativeOptions({ key, passphrase: 'wrong' }, onProblem).key).toBe(key);
        expect(onProblem).toHaveBeenCalledWith(expect.stringContaining('tls.key'));
    });
});

describe('checkOptions', () => {
    it.each([
        ['null', null],
        ['true', true],
        ['certificates and an encrypted key', { ca: ['a'], cert: 'b', key: 'c', passphrase: 'd' }],
        ['verification settings', { rejectUnauthorized: false, servername: 'redis' }],
        ['a version range', { maxVersion: 'TLSv1.2', minVersion: 'TLSv1' }],
        ['unsupported options that are null or undefined', { ciphers: undefined, pfx: null }],
    ])('accepts %s', (_, options) => {
        expect(() => checkOptions(options)).not.toThrow();
    });

    it.each([
        ['checkServerIdentity', 'checkServerIdentity', { checkServerIdentity() {} }],
        ['ciphers', 'ciphers', { ciphers: '' }],
        ['crl', 'crl', { crl: 'list' }],
        ['pfx', 'pfx', { pfx: 'bundle' }],
        ['multiple keys', 'key', { key: ['a', 'b'] }],
        ['a malformed minVersion', 'minVersion', { minVersion: '1.3' }],
        [
            'a maxVersion below TLS 1.2',
            'maxVersion',
            { maxVersion: 'TLSv1.1', minVersion: 'TLSv1' },
        ],
        [
            'a maxVersion below minVersion',
            'maxVersion',
            { maxVersion: 'TLSv1.2', minVersion: 'TLSv1.3' },
        ],
    ])('rejects %s', (_, name, options) => {
        expect(() => checkOptions(options)).toThrow(`tls.${name}`);
    });
});

describe('readVariables', () => {
    it.each([
        ['leaves TLS off by default', {}, false],
        [
            'ignores empty variables',
            { IMQ_REDIS_TLS: '', IMQ_REDIS_TLS_CA_FILE: '', IMQ_REDIS_TLS_SERVERNAME: '' },
            false,
        ],
        [
            'leaves TLS off with IMQ_REDIS_TLS=0, even if a CA file is set',
            { IMQ_REDIS_TLS: '0', IMQ_REDIS_TLS_CA_FILE: 'missing' },
            false,
        ],
        ['turns TLS on with IMQ_REDIS_TLS=1', { IMQ_REDIS_TLS: '1' }, true],
    ])('%s', (_, env, isOn) => {
        expect(readVariables(env)).toStrictEqual({ isOn, options: {} });
    });

    it.each(['ca', 'cert', 'key'])('turns TLS on when given a %s file', name => {
        const env = { [`IMQ_REDIS_TLS_${name.toUpperCase()}_FILE`]: fileWith('content') };

        expect(readVariables(env)).toEqual({ isOn: true, options: { [name]: 'content' } });
    });

    it("doesn't turn TLS on for a passphrase, server name or verification setting alone", () => {
        const env = {
            IMQ_REDIS_TLS_KEY_PASSPHRASE: 'secret',
            IMQ_REDIS_TLS_REJECT_UNAUTHORIZED: '0',
            IMQ_REDIS_TLS_SERVERNAME: 'redis',
        };

        expect(readVariables(env)).toEqual({
            isOn: false,
            options: { passphrase: 'secret', rejectUnauthorized: false, servername: 'redis' },
        });
    });

    it.each(['IMQ_REDIS_TLS', 'IMQ_REDIS_TLS_CA_FILE', 'IMQ_REDIS_TLS_REJECT_UNAUTHORIZED'])(
        'rejects an invalid %s, and names it in the error',
        name => {
            expect(() => readVariables({ [name]: 'nonsense' })).toThrow(name);
        },
    );
});
