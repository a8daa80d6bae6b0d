'use strict';

// The only test that we run on Bun and Deno.

const { execFile } = require('node:child_process');
const { promisify } = require('node:util');

const { startFleet } = require('../../../lib/testing/index.js');
const { ROOT } = require('../../support/repository.js');
const { noProgram, skipIf } = require('../../support/skip-if.js');

const RUNTIMES = { bun: ['--no-install'], deno: ['run', '--allow-all', '--no-lock'] };

let fleet;

beforeAll(async () => {
    fleet = await startFleet({ brokers: 1 });
});
afterAll(() => fleet.stop());

for (const [runtime, flags] of Object.entries(RUNTIMES)) {
    skipIf(noProgram(runtime), it)(`answers calls and exits on ${runtime}`, async () => {
        const args = [...flags, 'scripts/try-addon.js', fleet.brokers[0].address];
        const env = { ...process.env, DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1' };
        const { stdout } = await promisify(execFile)(runtime, args, { cwd: ROOT, env });

        expect(stdout).toContain('heartbeats: 100 calls were answered');
    });
}
