'use strict';

const { readFileSync } = require('node:fs');
const { join } = require('node:path');

const ROOT = join(__dirname, '../..');

/** Reads a text file, given its path from the root of the repository. */
const readSource = path => readFileSync(join(ROOT, path), 'utf8');

module.exports = { ROOT, readSource };
