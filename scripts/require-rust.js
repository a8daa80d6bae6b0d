'use strict';

// Runs before a build, and explains how to install Rust if it's missing.

const { spawnSync } = require('node:child_process');
const { readFileSync } = require('node:fs');
const { join } = require('node:path');

const options = { stdio: 'ignore', shell: process.platform === 'win32' };

if (spawnSync('cargo', ['--version'], options).status !== 0) {
    const toolchain = readFileSync(join(__dirname, '../rust-toolchain.toml'), 'utf8');
    const channel = /^channel = "(.*)"/m.exec(toolchain)?.[1];

    console.error(
        [
            'imqueue-udp-cluster: building needs Rust, and `cargo --version` has failed.',
            'Install Rust with rustup (https://rustup.rs), open a new shell, and try again.',
            `If you already have rustup, run \`rustup toolchain install ${channel}\`.`,
        ].join('\n'),
    );
    process.exitCode = 1;
}
