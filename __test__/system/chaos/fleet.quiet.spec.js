'use strict';

const { spawnSync } = require('node:child_process');

const { noNamespaces, noProgram, skipIf } = require('../../support/skip-if.js');

/** Only stops a run that hangs. The runner's own checks time out sooner. */
const TIMEOUT_MS = 20 * 60_000;
const reason = noNamespaces('network') || noProgram('nft');

skipIf(reason, test)('300 pods get through planned operations and faults', () => {
    const args = [__dirname, 'fleet'];
    const { status } = spawnSync(process.execPath, args, {
        env: process.env,
        stdio: 'inherit',
        timeout: TIMEOUT_MS,
    });

    expect(status).toBe(0);
});
