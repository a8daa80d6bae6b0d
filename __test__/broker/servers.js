'use strict';

const { existsSync } = require('node:fs');

const { SERVERS } = require('../../scripts/other-servers.js');
const { skipIf } = require('../helpers/skip-if.js');

const ELSEWHERE = process.platform !== 'linux' && 'modules are for Linux';

/** Like `describe`, for tests of modules. Skips them on systems other than Linux. */
function describeModules(title, body) {
    skipIf(ELSEWHERE, describe)(title, body);
}

/**
 * Like `describe`, once for the server that is installed and for each other one: `body` gets the
 * program. If a server is not installed, its tests are skipped.
 */
function describeServers(title, body) {
    skipIf(ELSEWHERE, describe)(`${title}, on the redis-server that is installed`, () => {
        body('redis-server');
    });
    for (const { program, spec } of SERVERS) {
        const missing = !existsSync(program) && 'run scripts/other-servers.js';
        skipIf(ELSEWHERE || missing, describe)(`${title}, on ${spec}`, () => body(program));
    }
}

module.exports = { describeModules, describeServers };
