'use strict';

// Runs before a build, and explains how to install Rust if it's missing.

const { spawnSync } = require('node:child_process');

const options = { stdio: 'ignore', shell: process.platform === 'win32' };

if (spawnSync('cargo', ['--version'], options).status !== 0) {
    console.error(
        [
            'imqueue-udp-cluster: building needs Rust, and `cargo --version` has failed.',
            'Install Rust with rustup (https://rustup.rs), open a new shell, and run',
            '`rustup toolchain install` here to get the version in rust-toolchain.toml.',
        ].join('\n'),
    );
    process.exitCode = 1;
}
