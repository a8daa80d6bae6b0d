'use strict';

const { spawnSync } = require('node:child_process');

const CLI = require.resolve('../../../../lib/cli/index.js');

it.each([
    ['dead-letters --help', 0, /default:\s+63000\).*default:\s+"imq"\).*default:\s+100\)/s],
    ['serve --help', 0, /default:\s+127\.0\.0\.1:8080\)/],
    ['dev --help', 0, /default:\s+3\).*default:\s+127\.0\.0\.1:63080\)/s],
    ['queues --port 65536', 2, /has an invalid value\. Expected a whole number from 1 to 65535/],
    ['queues --password-file missing', 2, /^error: --password-file: cannot read the file/],
])('"%s" exits with %i and explains the usage', (line, code, text) => {
    const { status, stderr, stdout } = spawnSync(process.execPath, [CLI, ...line.split(' ')]);

    expect([status, String(code ? stderr : stdout)]).toEqual([code, expect.stringMatching(text)]);
});
