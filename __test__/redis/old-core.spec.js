'use strict';

const { mkdirSync, mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { runScript } = require('../support/run-node.js');

test.each([
    ['heartbeats', '{ port }'],
    ['a list', "{ brokers: ['127.0.0.1:1'] }"],
])('startFleet() and a manager with %s warn about core 1.x at once', async (_, options) => {
    const directory = mkdtempSync(join(tmpdir(), 'imqueue-old-core-'));
    const core = join(directory, '@imqueue', 'core');

    mkdirSync(core, { recursive: true });
    writeFileSync(join(core, 'index.js'), '');
    writeFileSync(join(core, 'package.json'), '{ "version": "1.15.0" }');
    const { stderr } = await runScript(`
        require(${JSON.stringify(core)});
        require('./lib/testing').startFleet({ brokers: 0 }).then(({ port }) => {
            new (require('.').UDPClusterManager)(${options});
            setImmediate(process.exit);
        });
    `);
    rmSync(directory, { recursive: true });

    expect(stderr).toMatch(
        /^startFleet: .*1\.15\.0.*overrides.*\n.*no queue is using.*1\.15\.0.*overrides/,
    );
});
