'use strict';

const { spawnSync } = require('node:child_process');

const { runNode } = require('../../support/run-node.js');
const { noNamespaces, noProgram, skipIf } = require('../../support/skip-if.js');

/** Only stops a run that hangs. The runner's own checks time out sooner. */
const TIMEOUT_MS = 10 * 60_000;
const reason = noNamespaces('network') || noProgram('nft') || noProgram('tc');

skipIf(reason, test)('the guarantees hold during random faults', () => {
    const args = [__dirname, 'random', '--seeds', '8', '--seconds', '40'];
    const { status } = spawnSync(process.execPath, args, {
        env: process.env,
        stdio: 'inherit',
        timeout: TIMEOUT_MS,
    });

    expect(status).toBe(0);
});

skipIf(reason, test)('a seed that never finishes counts as failed', async () => {
    const preload = require.resolve('../../support/fixtures/stuck-cluster.js');

    expect(
        await runNode(['--require', preload, __dirname, 'random', '--seeds', '8']),
    ).toMatchObject({
        code: 1,
        stderr: expect.stringContaining('exited before it had finished'),
        stdout: expect.stringContaining('0 passed, 1 failed'),
    });
});
