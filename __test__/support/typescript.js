'use strict';

const { createRequire } = require('node:module');
const { dirname, join } = require('node:path');

/** TypeScript 5, which rpc 1.x installs. Unlike 7, it has `node10` resolution and a CommonJS API. */
const TYPESCRIPT_5 = createRequire(require.resolve('@imqueue/rpc')).resolve('typescript');

const TSC = join(dirname(require.resolve('typescript/package.json')), 'bin/tsc');
const TSC_5 = join(dirname(TYPESCRIPT_5), '../bin/tsc');

module.exports = { TSC, TSC_5, TYPESCRIPT_5 };
