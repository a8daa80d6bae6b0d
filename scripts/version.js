'use strict';

// Keeps the version in sync across all files that contain it:
//
//     node scripts/version.js 0.1.0-rc.1        # sets it everywhere
//     node scripts/version.js --check [TAG]     # prints it, and fails if a file or the tag differs

const fs = require('node:fs');
const { join } = require('node:path');

const root = join(__dirname, '..');

/** SemVer without `+build` metadata, which isn't allowed in an image tag. */
const NUMBER = '(?:0|[1-9]\\d*)';
const LABEL = `(?:${NUMBER}|\\d*[A-Za-z][\\dA-Za-z]*)`;
const VALID = new RegExp(`^${NUMBER}\\.${NUMBER}\\.${NUMBER}(?:-${LABEL}(?:\\.${LABEL})*)?$`);

const UNRELEASED = /^## \[Unreleased\]/m;
const IN_MANIFEST = /(?<=^ {2}"version": ")[^"]+/gm;
const IN_CARGO_LOCK = /(?<=^name = "imqueue-(?!udp-fuzz)[\w-]+"\r?\nversion = ")[^"]+/gm;

/** Maps each file to a pattern that matches only the version strings in it. */
const PLACES = {
    'package.json': IN_MANIFEST,
    'package-lock.json': /(?<="name": "imqueue-udp-cluster",\s+"version": ")[^"]+/g,
    'binding.js': /(?<=bindingPackageVersion\) !== '|version mismatch, expected )\d[\w.-]+/g,
    'Cargo.toml': /(?<=^version = ")[^"]+/gm,
    'Cargo.lock': IN_CARGO_LOCK,
    'fuzz/Cargo.lock': IN_CARGO_LOCK,
    'deploy/helm/imqueue-fleet/Chart.yaml': /(?<=^(?:version|appVersion): )\S+/gm,
    ...Object.fromEntries(
        fs.readdirSync(join(root, 'npm')).map(name => [`npm/${name}/package.json`, IN_MANIFEST]),
    ),
};

const read = file => fs.readFileSync(join(root, file), 'utf8');

function set(version) {
    if (!VALID.test(version)) {
        throw new Error(`expected a version such as 1.2.3 or 1.2.3-rc.1, got "${version}"`);
    }
    if (!version.includes('-')) {
        dateChangelog(version);
    }
    for (const [file, pattern] of Object.entries(PLACES)) {
        fs.writeFileSync(join(root, file), read(file).replace(pattern, version));
    }
}

/** Moves the unreleased changes under this version, unless an earlier run already has. */
function dateChangelog(version) {
    const changelog = read('CHANGELOG.md');

    if (!UNRELEASED.test(changelog)) {
        throw new Error('CHANGELOG.md has no "## [Unreleased]" section to date');
    }
    if (!changelog.includes(`## [${version}]`)) {
        const heading = `## [${version}] - ${new Date().toISOString().slice(0, 10)}`;
        const dated = changelog.replace(UNRELEASED, `$&\n\n${heading}`);

        fs.writeFileSync(join(root, 'CHANGELOG.md'), dated);
    }
}

/** Returns the version in package.json. Throws if any other file or the tag disagrees. */
function check(tag) {
    const { version } = JSON.parse(read('package.json'));

    for (const [file, pattern] of Object.entries(PLACES)) {
        const other = (read(file).match(pattern) ?? ['no version']).find(it => it !== version);

        if (other) {
            throw new Error(`${file} has ${other}, but package.json has ${version}`);
        }
    }
    if (tag && tag !== `v${version}`) {
        throw new Error(`the tag is ${tag}, but package.json has ${version}`);
    }
    return version;
}

try {
    const [argument = '', tag] = process.argv.slice(2);

    if (argument !== '--check') {
        set(argument);
    }
    console.log(check(tag));
} catch (error) {
    console.error(`version: ${error.message}`);
    process.exitCode = 1;
}
