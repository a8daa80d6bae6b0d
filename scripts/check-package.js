'use strict';

// Checks that the npm package's generated files are up to date, its manifest is valid, its binary
// doesn't need a newer glibc, and its tarball has the right files and types. Build the addon first.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

/** The version that a Debian 12 build needs. Releases target an older one (build-release.js). */
const NEWEST_GLIBC = [2, 34];

/** The size limit in bytes, excluding the binary. About half of it is docs and their images. */
const MAX_SIZE = 480_000;

const root = join(__dirname, '..');
const manifest = require('../package.json');
const platform = `${process.platform}-${process.arch}-gnu`;
const binary = `${manifest.napi.binaryName}.${platform}.node`;
const scratch = fs.mkdtempSync(join(tmpdir(), 'imqueue-udp-package-'));

try {
    generatedFilesAreCurrent();
    lockFilesNameNoRegistry();
    run('npx', ['publint', '--strict']);
    glibcIsOldEnough();
    tarballHasTheRightFiles();
} finally {
    fs.rmSync(scratch, { recursive: true, force: true });
}

function generatedFilesAreCurrent() {
    run('npx', ['napi', 'create-npm-dirs']);
    run('git', ['diff', '--exit-code', '--', 'binding.js', 'binding.d.ts', 'npm']);
    assert.equal(run('git', ['status', '--porcelain', '--', 'npm']), '', 'npm/ is not committed');
}

function lockFilesNameNoRegistry() {
    for (const file of ['package-lock.json', 'site/package-lock.json']) {
        const lock = fs.readFileSync(join(root, file), 'utf8');
        assert.ok(!lock.includes('"resolved"'), `${file} contains download URLs`);
    }
}

function glibcIsOldEnough() {
    const symbols = run('objdump', ['-T', binary]);
    const versions = [...symbols.matchAll(/GLIBC_(\d+)\.(\d+)/g)].map(([, major, minor]) => [
        Number(major),
        Number(minor),
    ]);
    assert.ok(versions.length > 0, `${binary} names no glibc version at all`);
    for (const [major, minor] of versions) {
        assert.ok(
            major === NEWEST_GLIBC[0] && minor <= NEWEST_GLIBC[1],
            `${binary} needs glibc ${major}.${minor}, newer than ${NEWEST_GLIBC.join('.')}`,
        );
    }
}

/** Packs the main package, which has no binary. */
function tarballHasTheRightFiles() {
    const packed = pack(root);
    run('tar', ['-xzf', packed, '-C', scratch]);
    const directory = join(scratch, 'package');
    fs.rmSync(join(directory, binary));
    const files = fs.readdirSync(directory).sort();
    assert.deepEqual(files, [
        'CHANGELOG.md',
        'LICENSE',
        'README.md',
        'SECURITY.md',
        'THIRD-PARTY-NOTICES.txt',
        'binding.d.ts',
        'binding.js',
        'docs',
        'examples',
        'index.d.ts',
        'index.js',
        'lib',
        'package.json',
    ]);
    const tarball = pack(directory);
    run('npx', ['attw', '--no-definitely-typed', tarball]);
    assert.ok(fs.statSync(tarball).size < MAX_SIZE, `${tarball} is larger than ${MAX_SIZE} bytes`);
}

function pack(directory) {
    const destination = fs.mkdtempSync(join(scratch, 'tarball-'));

    run(
        'npm',
        ['pack', '--silent', '--ignore-scripts', '--pack-destination', destination],
        directory,
    );
    return join(destination, fs.readdirSync(destination)[0]);
}

/** Runs a program to completion and returns its output. Throws if it fails. */
function run(command, args, cwd = root) {
    return execFileSync(command, args, {
        cwd,
        encoding: 'utf8',
        maxBuffer: 64 * 1024 * 1024,
        stdio: ['ignore', 'pipe', 'inherit'],
    });
}
