'use strict';

const { spawnSync } = require('node:child_process');

const { runNode } = require('../../support/run-node.js');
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

skipIf(reason, test)('a run that never finishes fails', async () => {
    const preload = require.resolve('../../support/fixtures/stuck-cluster.js');

    expect(await runNode(['--require', preload, __dirname, 'fleet', '--pods', '1'])).toMatchObject({
        code: 1,
        stderr: expect.stringContaining('exited before it had finished'),
    });
});
