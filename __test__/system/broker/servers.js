'use strict';

const { existsSync } = require('node:fs');

const { SERVERS } = require('../../../scripts/other-servers.js');
const { skipIf } = require('../../support/skip-if.js');

const NOT_LINUX = process.platform !== 'linux' && 'the modules need Linux';

/** Like `describe`, but skips the tests outside Linux, where the modules aren't available. */
function describeModules(title, body) {
    skipIf(NOT_LINUX, describe)(title, body);
}

/**
 * Like `describeModules`, but runs once for the default Redis and once for each of `SERVERS`,
 * passing the executable to `body`. Any of `SERVERS` that isn't installed is skipped.
 */
function describeServers(title, body) {
    skipIf(NOT_LINUX, describe)(`${title}, on the installed Redis`, () => {
        body('redis-server');
    });
    for (const { program, spec } of SERVERS) {
        const missing = !existsSync(program) && 'run scripts/other-servers.js';
        skipIf(NOT_LINUX || missing, describe)(`${title}, on ${spec}`, () => body(program));
    }
}

module.exports = { describeModules, describeServers };
