'use strict';

// Fails unless the manifests match the tag and the repository that a release is made from:
//
//     node scripts/check-release.js v0.1.0 https://github.com/OWNER/NAME

const assert = require('node:assert/strict');
const { readFileSync } = require('node:fs');

const { homepage, repository, version } = require('../package.json');

const [tag, url] = process.argv.slice(2);
const cargo = readFileSync(require.resolve('../Cargo.toml'), 'utf8');

assert.equal(tag, `v${version}`, `the tag is ${tag}, but package.json has ${version}`);
assert.equal(/^version = "(.*)"/m.exec(cargo)[1], version, `Cargo.toml does not have ${version}`);
// npm rejects provenance from another repository, and `doctor` links to the homepage.
assert.ok(
    homepage === url && repository.url === `git+${url}.git`,
    'package.json names another repository. Run: ' +
        `npm pkg set homepage=${url} repository.url=git+${url}.git && npx napi create-npm-dirs`,
);
