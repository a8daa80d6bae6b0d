'use strict';

const { SERVERS, ensureServer } = require('../../scripts/setup-other-redis.js');
const { skipIf } = require('../helpers/skip-if.js');

const ELSEWHERE = process.platform !== 'linux' && 'modules are for Linux';

/** Like `describe`, for tests of modules. Skips them on systems other than Linux. */
function describeModules(title, body) {
    skipIf(ELSEWHERE, describe)(title, body);
}

/**
 * Like `describe`, once for the server that is installed and for each other one: `body` gets the
 * program. If a server cannot be installed, its tests are skipped.
 */
function describeServers(title, body) {
    skipIf(ELSEWHERE, describe)(`${title}, on the redis-server that is installed`, () => {
        body('redis-server');
    });
    for (const name of Object.keys(SERVERS)) {
        const { program, reason } = find(name);
        skipIf(ELSEWHERE || reason, describe)(`${title}, on ${name}`, () => body(program));
    }
}

function find(name) {
    try {
        return { program: ensureServer(name), reason: undefined };
    } catch (error) {
        return { program: undefined, reason: error.message };
    }
}

module.exports = { describeModules, describeServers };
