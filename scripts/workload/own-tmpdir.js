'use strict';

const { mkdirSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

/**
 * Gives this user a TMPDIR of their own, also in child processes. @imqueue/rpc writes to one folder
 * in it. After a run as root, no other user could.
 */
function useOwnTmpdir() {
    const name = `imqueue-test-${process.getuid?.() ?? 'user'}`;

    process.env.TMPDIR = tmpdir().includes(name) ? tmpdir() : join(tmpdir(), name);
    mkdirSync(process.env.TMPDIR, { recursive: true });
}

module.exports = { useOwnTmpdir };
