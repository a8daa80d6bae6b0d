'use strict';

// Fails unless the manifests match the tag of a release:
//
//     node scripts/check-release.js v0.1.0

const assert = require('node:assert/strict');
const { readFileSync } = require('node:fs');

const { version } = require('../package.json');

const [tag] = process.argv.slice(2);
const cargo = readFileSync(require.resolve('../Cargo.toml'), 'utf8');

assert.equal(tag, `v${version}`, `the tag is ${tag}, but package.json has ${version}`);
assert.equal(/^version = "(.*)"/m.exec(cargo)[1], version, `Cargo.toml does not have ${version}`);
