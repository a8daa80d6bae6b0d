'use strict';

// Publishes one npm package for each platform, and then the main package, which depends on them:
//
//     node scripts/publish-npm.js FOLDER_WITH_THE_NODE_FILES
//
// It skips what is already published, so it can run again. It does not change the checkout.

const { execFileSync, spawnSync } = require('node:child_process');
const fs = require('node:fs');
const { tmpdir } = require('node:os');
const { join, resolve } = require('node:path');

const manifest = require('../package.json');

const root = join(__dirname, '..');
const binaries = resolve(process.argv[2]);
const staging = fs.mkdtempSync(join(tmpdir(), 'imqueue-publish-'));

try {
    // Stage all first: with a binary missing, nothing is published.
    const platforms = fs.readdirSync(join(root, 'npm')).map(stagePlatform);
    [...platforms, stageMain(platforms)].forEach(publish);
} finally {
    fs.rmSync(staging, { force: true, recursive: true });
}

function stagePlatform(platform) {
    const directory = join(staging, platform);

    fs.cpSync(join(root, 'npm', platform), directory, { recursive: true });
    const { main, name, version } = require(join(directory, 'package.json'));
    fs.copyFileSync(join(binaries, main), join(directory, main));
    fs.copyFileSync(join(root, 'LICENSE'), join(directory, 'LICENSE'));
    return { directory, name, version };
}

function stageMain(platforms) {
    const directory = join(staging, 'package');
    const optionalDependencies = Object.fromEntries(platforms.map(it => [it.name, it.version]));
    const tarball = run('npm', 'pack', '--silent', '--ignore-scripts', root);

    run('tar', '--exclude=*.node', '-xzf', tarball);
    fs.writeFileSync(
        join(directory, 'package.json'),
        JSON.stringify({ ...manifest, optionalDependencies }, null, 2),
    );
    return { directory, name: manifest.name, version: manifest.version };
}

function publish({ directory, name, version }) {
    const spec = `${name}@${version}`;
    const tag = version.includes('-') ? 'next' : 'latest';
    // If the registry fails here, `npm publish` reports it.
    const { stdout } = spawnSync('npm', ['view', spec, 'version'], { encoding: 'utf8' });

    if (stdout.trim() === version) {
        console.log(`skipped ${spec}`);
    } else {
        run('npm', 'publish', directory, '--ignore-scripts', '--access', 'public', '--tag', tag);
        console.log(`published ${spec}`);
    }
}

function run(command, ...args) {
    return execFileSync(command, args, { cwd: staging, encoding: 'utf8' }).trim();
}
