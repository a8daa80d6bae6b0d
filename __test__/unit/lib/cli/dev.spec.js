'use strict';

// `dev` on a machine without Redis. redis/cli/processes.spec.js covers the rest.

const { mkdtempSync } = require('node:fs');
const os = require('node:os');
const { join } = require('node:path');

const { SandboxedCli } = require('../../../support/simulated-fleet/cli.js');

it.each([
    ['dev --download', true, 'n\n', undefined],
    ['dev', false, 'y\n', undefined],
    ['dev', true, 'y\n', {}],
    ['dev', true, ' YES \n', {}],
    ...['\n', 'nay\n', 'yikes, no\n', ''].map(answer => ['dev', false, answer, {}]),
])(
    '"%s" tries a download (%s) after the answer %j (terminal: %j)',
    async (line, downloads, answer, terminal) => {
        const home = mkdtempSync(join(os.tmpdir(), 'home-'));
        const modules = {
            'node:child_process': { execFileSync: () => '', spawnSync: () => ({ status: 1 }) },
            'node:os': { ...os, homedir: () => home },
        };
        const cli = new SandboxedCli(line, { modules, terminal });

        cli.process.stdin[answer ? 'write' : 'end'](answer);
        expect(await cli.finish()).toMatchObject({
            code: 1,
            stderr: expect.stringContaining('error: Cannot find redis-server'),
        });
        expect(cli.stdout.includes('[y/N]')).toBe(Boolean(terminal));
        expect(cli.stderr.includes(`Unpacking it into ${home}`)).toBe(downloads);
    },
);
