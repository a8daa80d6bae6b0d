'use strict';

const { JEST_WORKERS } = require('./__test__/support/ports.js');
const { directory } = require('./harness/imqueue.js');
const { useOwnTmpdir } = require('./harness/own-tmpdir.js');

useOwnTmpdir();

const HAS_OTHER_CORE = Boolean(process.env.IMQ_CORE_DIR);

if (HAS_OTHER_CORE) {
    const preload = JSON.stringify(require.resolve('./harness/redirect-preload.js'));

    // Child processes inherit these, and many have another working directory.
    process.env.IMQ_CORE_DIR = directory;
    process.env.NODE_OPTIONS = `--require ${preload} ${process.env.NODE_OPTIONS ?? ''}`;
}

/**
 * Jest can only `require` an ES module with an experimental flag. Users may not set it, so only the
 * CLI and our tests can depend on these.
 */
const ES_MODULES = [
    ...(HAS_OTHER_CORE ? ['@imqueue'] : []),
    'commander',
    ...['fast-check', 'pure-rand'],
    ...['string-width', 'ansi-regex', 'get-east-asian-width', 'strip-ansi'],
];

/** Each suite is a folder in `__test__`. See CONTRIBUTING.md. */
function suite(name, options) {
    return {
        displayName: name,
        roots: [`<rootDir>/__test__/${name}`],
        testMatch: ['**/*.spec.js'],
        // Our own files skip Babel, so that c8 can merge coverage from Jest and child processes.
        transform: {
            [`/node_modules/(${ES_MODULES.join('|')})/.+\\.js$`]: [
                'babel-jest',
                {
                    plugins: [
                        '@babel/plugin-transform-modules-commonjs',
                        require.resolve('./harness/babel-import-meta.js'),
                    ],
                },
            ],
        },
        transformIgnorePatterns: [],
        ...options,
    };
}

const withRedis = {
    globalSetup: '<rootDir>/lib/testing/ensure-redis.js',
    resolver: '<rootDir>/harness/redirect-imqueue.js',
};

module.exports = {
    projects: [
        suite('unit', { setupFiles: ['<rootDir>/__test__/support/own-core.js'] }),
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
