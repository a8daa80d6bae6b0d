'use strict';

// Builds the release artifacts for one target:
//
//     node scripts/build-release.js addon x86_64-unknown-linux-gnu
//     node scripts/build-release.js broker x86_64-unknown-linux-musl
//
// The target defaults to this machine. Linux builds are linked with zig (installed from PyPI), so
// they run on glibc 2.17 or newer, which all Linux systems have had since 2014.

const { execFileSync } = require('node:child_process');
const { copyFileSync, existsSync, mkdirSync } = require('node:fs');
const { delimiter, join } = require('node:path');

const { ARTIFACTS } = require('./build-broker.js');

const GLIBC = '2.17';

/** Pinned, because these link every Linux binary and we don't want to ship an untested version. */
const ZIG_PACKAGES = ['ziglang==0.17.1', 'cargo-zigbuild==0.24.1'];

const root = join(__dirname, '..');
/** The path includes the versions, so a stale installation is never reused. */
const tools = join(root, 'target', ZIG_PACKAGES.join('_').replaceAll('==', '-'));

/** musl targets link libc statically by default, which doesn't work for a shared library. */
const SHARED = { RUSTFLAGS: '-C target-feature=-crt-static' };

const [, , what, target = hostTarget()] = process.argv;
const isLinux = target.includes('linux');
const build = { addon: buildAddon, broker: buildBroker }[what];

if (!build) {
    console.error('usage: node scripts/build-release.js addon|broker [TARGET]');
    process.exit(2);
}
// Without a name, this installs the version in rust-toolchain.toml.
run('rustup', ['toolchain', 'install', '--no-self-update']);
run('rustup', ['target', 'add', target]);
if (isLinux && !existsSync(tools)) {
    run('python3', ['-m', 'pip', 'install', '--quiet', '--target', tools, ...ZIG_PACKAGES]);
}
build();

function buildAddon() {
    const files = ['--js', 'binding.js', '--dts', 'binding.d.ts'];
    const linker = isLinux ? ['--cross-compile'] : [];
    const options = ['--platform', '--release', ...files, '--target', linkedTarget(), ...linker];

    run('npx', ['napi', 'build', ...options, '--', '--locked'], isMusl() ? SHARED : {});
}

function buildBroker() {
    mkdirSync(join(root, 'dist'), { recursive: true });
    for (const artifact of Object.values(ARTIFACTS)) {
        const options = ['--profile', 'broker', '--locked', '--package', artifact.package];
        const env = isMusl() && artifact.name.endsWith('.so') ? SHARED : {};
        run('cargo', ['zigbuild', ...options, '--target', linkedTarget()], env);
        const made = join(root, 'target', target, 'broker', artifact.made);
        copyFileSync(made, join(root, 'dist', artifact.name));
    }
}

function isMusl() {
    return target.endsWith('musl');
}

function linkedTarget() {
    return target.endsWith('linux-gnu') ? `${target}.${GLIBC}` : target;
}

function hostTarget() {
    const about = execFileSync('rustc', ['--version', '--verbose'], { encoding: 'utf8' });
    return /^host: (.*)$/m.exec(about)[1];
}

function run(command, args, env = {}) {
    const zig = {
        CARGO_TARGET_DIR: join(root, 'target'),
        CARGO_ZIGBUILD_ZIG_PATH: join(tools, 'ziglang', 'zig'),
        PATH: [join(tools, 'bin'), process.env.PATH].join(delimiter),
    };
    execFileSync(command, args, {
        cwd: root,
        env: { ...process.env, ...(isLinux && zig), ...env },
        shell: process.platform === 'win32',
        stdio: 'inherit',
    });
}
