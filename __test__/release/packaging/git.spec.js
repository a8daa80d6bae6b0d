'use strict';

const { existsSync, mkdirSync, symlinkSync } = require('node:fs');
const { join } = require('node:path');

const { Project } = require('../../support/project.js');
const { ROOT, readSource } = require('../../support/repository.js');

const BUILD_TIMEOUT_MS = 900_000;

const origin = new Project();
const install = /^npm add git\+\S+/m
    .exec(readSource('docs/install.md'))[0]
    .replace(/git\+.*/, `git+file://${origin.directory}`);
let project;

/** Puts a `cargo` that fails at the front of the project's PATH. */
function hideRust() {
    const folder = join(project.directory, 'no-rust');

    mkdirSync(folder);
    symlinkSync('/bin/false', join(folder, 'cargo'));
    project.env.PATH = `${folder}:${project.env.PATH}`;
}

jest.setTimeout(BUILD_TIMEOUT_MS);

// Commit the working tree to a new repository, so that uncommitted changes are tested too.
beforeAll(async () => {
    const git = ['git', '-c', 'user.name=test', '-c', 'user.email=test@example.com'];

    await origin.run(...git, 'init');
    await origin.run(...git, `--work-tree=${ROOT}`, 'add', '--all');
    await origin.run(...git, 'commit', '--no-gpg-sign', '--message=test');
});

beforeEach(() => {
    project = new Project();
    project.env.npm_config_ignore_scripts = 'false';
    project.timeout = BUILD_TIMEOUT_MS;
});

afterEach(() => project.remove());
afterAll(() => origin.remove());

it('the documented command builds the addon in an empty project, which then makes a call', async () => {
    // Start from a copy of our own build, so that Cargo only compiles this repository's crates.
    const built = ['release', 'x86_64-unknown-linux-gnu'].map(name => join(ROOT, 'target', name));

    await project.run('sh', '-c', 'mkdir target && cp -a "$@" target', 'sh', ...built);
    project.env.CARGO_TARGET_DIR = join(project.directory, 'target');
    // That build has already optimized these crates, which takes most of the time.
    project.write('unoptimized', '#!/bin/sh\nexec "$@" -C opt-level=0\n');
    await project.run('chmod', '+x', 'unoptimized');
    project.env.RUSTC_WORKSPACE_WRAPPER = join(project.directory, 'unoptimized');
    project.env.NODE_ENV = 'production';
    await project.run('sh', '-c', install);

    await project.run('npm', 'pkg', 'set', 'overrides.@imqueue/core=2.0.26');
    project.env.npm_config_ignore_scripts = 'true';
    await project.run('npm', 'add', '-E', '@imqueue/core@2.0.26', '@imqueue/rpc@1.17.0');

    expect(await project.callService('node')).toBe('42');
});

it('without Rust, that command fails, says what to install and installs nothing', async () => {
    hideRust();

    await expect(project.run('sh', '-c', install)).rejects.toThrow(
        /building needs Rust.*https:\/\/rustup\.rs.*rustup toolchain install \d/s,
    );
    expect(existsSync(join(project.directory, 'node_modules/imqueue-udp-cluster'))).toBe(false);
});

it("a checkout's npm ci doesn't need Rust", async () => {
    hideRust();
    await project.run('git', 'clone', origin.directory, 'checkout');

    expect(await project.run('sh', '-c', 'cd checkout && npm ci')).toMatch(/added \d+ packages/);
});

it("npm ci only needs the manifest and the lockfile, as in the example's Docker image", async () => {
    await project.run('cp', join(ROOT, 'package.json'), join(ROOT, 'package-lock.json'), '.');

    expect(await project.run('npm', 'ci', '--omit=dev')).toMatch(/added \d+ packages/);
});

it('the tarball installs without scripts or warnings', async () => {
    const tarball = await project.run('npm', 'pack', '--silent', '--ignore-scripts', ROOT);

    hideRust();
    const output = await project.run('sh', '-c', `npm add --foreground-scripts ./${tarball} 2>&1`);

    expect(output).toMatch(/added \d+ packages/);
    expect(output).not.toMatch(/warn|^> /im);
});
