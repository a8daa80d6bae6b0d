'use strict';

// The other specs would pass on the wrong core without noticing.

const { mkdirSync, mkdtempSync, realpathSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { runNode } = require('../support/run-node.js');

it("specs and their child processes load IMQ_CORE_DIR's core, and refuse the checkout's", async () => {
    const directory = realpathSync(mkdtempSync(join(tmpdir(), 'imqueue-core-dir-')));
    const core = join(directory, 'node_modules/@imqueue/core');

    mkdirSync(core, { recursive: true });
    writeFileSync(join(core, 'package.json'), '{ "type": "module", "exports": "./index.js" }');
    writeFileSync(join(core, 'index.js'), 'export const folder = import.meta.dirname;');
    const { code, stderr } = await runNode(
        [
            require.resolve('jest/bin/jest'),
            '--selectProjects=redis',
            '--testMatch=**/core-dir-fixture.js',
        ],
        { env: { IMQ_CORE_DIR: directory, NODE_OPTIONS: '' } },
    );

    rmSync(directory, { recursive: true });
    expect({ code, stderr }).toEqual({ code: 0, stderr: expect.stringMatching(/ 4 passed/) });
});
