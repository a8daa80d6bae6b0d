'use strict';

const { dirname, join } = require('node:path');

const { ROOT } = require('./repository.js');

/** TypeScript 5, which rpc 1.x installs. Unlike 7, it has `node10` resolution and a CommonJS API. */
const TYPESCRIPT_5 = require.resolve('typescript', {
    paths: [join(ROOT, 'node_modules/@imqueue/rpc')],
});

const TSC = join(dirname(require.resolve('typescript/package.json')), 'bin/tsc');
const TSC_5 = join(dirname(TYPESCRIPT_5), '../bin/tsc');

module.exports = { TSC, TSC_5, TYPESCRIPT_5 };
