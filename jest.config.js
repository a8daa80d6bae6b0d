'use strict';

const { JEST_WORKERS } = require('./__test__/support/ports.js');
const { useOwnTmpdir } = require('./harness/own-tmpdir.js');

useOwnTmpdir();

/** Each suite is a folder in `__test__`. See CONTRIBUTING.md. */
function suite(name, options) {
    return {
        displayName: name,
        roots: [`<rootDir>/__test__/${name}`],
        testMatch: ['**/*.spec.js'],
        // Skip Babel, so that c8 can merge coverage from Jest and from child processes.
        transform: {},
        ...options,
    };
}

const withRedis = { globalSetup: '<rootDir>/lib/testing/ensure-redis.js' };

module.exports = {
    projects: [
        suite('unit'),
        suite('redis', { ...withRedis, roots: ['<rootDir>/__test__/redis', '<rootDir>/examples'] }),
        suite('system', withRedis),
        suite('release', withRedis),
    ],
    // Some specs need time to start processes and servers.
    testTimeout: 30_000,
    maxWorkers: JEST_WORKERS,
    // Give workers time to write their coverage on exit.
    workerGracefulExitTimeout: 10_000,
};
