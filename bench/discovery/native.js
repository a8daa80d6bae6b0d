'use strict';

const { execFileSync } = require('node:child_process');
const { join, resolve } = require('node:path');

const ROOT = join(__dirname, '..', '..');
const TARGET = resolve(ROOT, process.env.CARGO_TARGET_DIR ?? 'target');

/** Builds the program that announces many brokers. */
function buildSender() {
    const args = ['build', '--release', '--locked', '--quiet', '-p', 'imqueue-udp-net'];

    execFileSync('cargo', [...args, '--example', 'fleet'], { cwd: ROOT });
}

function senderProgram() {
    return join(TARGET, 'release', 'examples', 'fleet');
}

module.exports = { buildSender, senderProgram };
