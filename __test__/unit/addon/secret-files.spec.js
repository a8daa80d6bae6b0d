'use strict';

// Key and password files as editors and shells save them.

const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { waitFor, waitForEvent } = require('../../../harness/wait.js');
const { RustUDPClusterManager } = require('../../../index.js');
const { UsageError, readAccess } = require('../../../lib/cli/options.js');
const { createLogger } = require('../../support/fake-package.js');
const { sign } = require('../../support/signature.js');
const { datagram } = require('../../support/udp.js');
const { startListener } = require('./fixture.js');

const KEY = '0123456789abcdef0123456789abcdef';
const COMMENT = '# the keys of our fleet';

const directory = mkdtempSync(join(tmpdir(), 'imqueue-secrets-'));
const path = join(directory, 'secret');
const utf16 = text => Buffer.from(`\ufeff${text}`, 'utf16le');

afterAll(() => rmSync(directory, { recursive: true }));

describe('a key file', () => {
    let fleet;

    afterEach(async () => {
        await fleet?.close();
        fleet = undefined;
    });

    /** Sends a heartbeat signed with the comment, and expects the one after it to come first. */
    async function expectOnlyKey(port) {
        const added = waitForEvent(fleet.manager, 'add');

        await fleet.sender.send(
            sign(datagram({ id: 'a', transport: 'plain' }), `\ufeff${COMMENT}`),
        );
        await fleet.sender.send(sign(datagram({ id: `${port}`, port, transport: 'plain' }), KEY));
        await added;
        expect(fleet.manager.servers.map(({ id }) => id)).not.toContain('a');
        expect(fleet.manager.servers.map(({ id }) => id)).toContain(`${port}`);
    }

    it.each([
        ['a byte order mark', `\ufeff${COMMENT}\n${KEY}\n`],
        ['UTF-16', utf16(`${COMMENT}\r\n${KEY}\r\n`)],
        ['carriage returns', `${COMMENT}\r${KEY}\r`],
    ])('can have %s', async (_, contents) => {
        writeFileSync(path, contents);
        fleet = await startListener({ keyFile: path });
        await expectOnlyKey(1);
    });

    it.each([
        ['a byte order mark', `\ufeff${KEY}\nthe-second-key-of-our-fleet\n`],
        ['a comment after it', `${KEY} # old\nthe-second-key-of-our-fleet\n`],
    ])('keeps a key that is in use when an edit adds %s', async (_, contents) => {
        const logger = createLogger();

        writeFileSync(path, `${KEY}\n`);
        fleet = await startListener({ keyFile: path, logger });
        await expectOnlyKey(1);
        writeFileSync(path, contents);
        await waitFor(() => /fleet keys: \w+, /.test(logger.info.mock.calls.join()), 10_000);
        await expectOnlyKey(2);
    });

    it("can't start with a title, which would be a key that anyone can guess", () => {
        writeFileSync(path, `\nProduction fleet keys\n${KEY}\n`);

        expect(() => new RustUDPClusterManager({ keyFile: path })).toThrow(
            /the key file: line 2 has a space, which a key can't contain/,
        );
    });

    it("can't have a title's underline, which brokers would sign with", () => {
        writeFileSync(path, `# Production fleet keys\n${'='.repeat(23)}\n${KEY}\n`);

        expect(() => new RustUDPClusterManager({ keyFile: path })).toThrow(
            /the key file: line 2 has no letters or digits/,
        );
    });

    it("names an ambiguous line at startup, but doesn't show it", () => {
        writeFileSync(path, `${COMMENT}\n"${KEY}"\n`);

        expect(() => new RustUDPClusterManager({ keyFile: path })).toThrow(
            /the key file: line 2 has quotes around its value\. Remove them$/,
        );
    });
});

describe("the CLI's password file", () => {
    const read = passwordFile => readAccess({ passwordFile }, { REDIS_PASSWORD: 'other' }).password;

    it.each([['#a word\n'], ['\ufeff#a word \r\n'], [utf16('#a word\r\n')]])('can be %j', text => {
        writeFileSync(path, text);

        expect(read(path)).toBe('#a word');
    });

    it.each([
        ['quoted', path, /^--password-file: the password file: line 1 has quotes/],
        ['missing', 'hunter2', /^--password-file: .*os error 2/],
    ])('is a usage error that reveals no password if it is %s', (_, file, message) => {
        writeFileSync(path, '"hunter2"\n');

        expect(() => read(file)).toThrow(UsageError);
        expect(() => read(file)).toThrow(message);
        expect(() => read(file)).not.toThrow('hunter2');
    });
});
