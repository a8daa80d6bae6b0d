'use strict';

const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { readCommandLine } = require('../../../cli/options.js');

describe('the command line', () => {
    let directory;

    beforeAll(() => {
        directory = mkdtempSync(join(tmpdir(), 'imqueue-cli-'));
    });

    afterAll(() => rmSync(directory, { recursive: true }));

    const read = (line, env = {}) => readCommandLine(line.split(' '), env);
    const access = (line, env) => read(`watch ${line}`.trim(), env).settings.access;

    function file(content) {
        const path = join(directory, 'file');
        writeFileSync(path, content);
        return path;
    }

    it('should have the defaults of services', () => {
        expect(read('serve')).toEqual({
            command: 'serve',
            settings: {
                access: { username: undefined, password: undefined, tls: undefined },
                endpoints: [],
                events: false,
                http: { host: '127.0.0.1', port: 8080 },
                json: false,
                manager: { port: 63_000, name: undefined, keyFile: undefined },
                prefix: 'imq',
            },
        });
    });

    it('should read the password from a file or a variable', () => {
        expect(access('--username me', { REDIS_PASSWORD: 'secret' })).toMatchObject({
            username: 'me',
            password: 'secret',
        });
        const path = file('other\n');
        expect(access(`--password-file ${path}`, { REDIS_PASSWORD: 'x' }).password).toBe('other');
    });

    it('should read the variables for TLS of @imqueue/core', () => {
        const IMQ_REDIS_TLS_CA_FILE = file('authority');
        const env = { IMQ_REDIS_TLS_CA_FILE, IMQ_REDIS_TLS_SERVERNAME: 'broker' };
        const tls = { ca: 'authority', servername: 'broker', rejectUnauthorized: true };
        expect(access('', env).tls).toMatchObject(tls);
        expect(access('', { ...env, IMQ_REDIS_TLS: '0' }).tls).toBeUndefined();
        expect(access('', { IMQ_REDIS_TLS: '1' }).tls).toBeDefined();
        expect(access('--tls').tls).toBeDefined();
    });

    it.each([
        ['docter', 'Did you mean "doctor"?'],
        ['xyz', 'Commands: announce, doctor, serve, watch'],
        ['watch --http x:1', "Unknown option '--http'"],
        ['watch --port abc', '--port must be a number from 1 to 65535, got "abc"'],
        ['announce', 'Name a Redis to announce, for example: announce 127.0.0.1:6379'],
        ['announce redis', 'A Redis must be HOST:PORT, got "redis"'],
        ['serve --http 8080', '--http must be HOST:PORT, got "8080"'],
        ['watch --password-file /no/such/file', '/no/such/file (ENOENT)'],
    ])('should name what is wrong in `%s`', (line, message) => {
        expect(() => read(line)).toThrow(message);
    });

    it.each(['--help', 'watch --help', 'help'])('should give help for `%s`', line => {
        expect(read(line)).toBeUndefined();
    });
});
