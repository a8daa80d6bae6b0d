'use strict';

const childProcess = require('node:child_process');

const { TYPESCRIPT_5 } = require('../../../support/typescript.js');

/** Skips the two slowest parts of a pod's startup with rpc 1.x. Call this before loading rpc. */
function lightenRpc() {
    const { execSync } = childProcess;
    let machineId;

    // Each client runs a shell command to get the machine's ID.
    childProcess.execSync = (command, options) =>
        command.includes('machine-id')
            ? (machineId ??= execSync(command))
            : execSync(command, options);
    // rpc loads the TypeScript compiler, but only uses it to generate clients.
    require.cache[TYPESCRIPT_5] = { exports: {}, loaded: true };
}

exports.lightenRpc = lightenRpc;
