'use strict';

// Publishes one npm package for each platform, and then the main package, which depends on them:
//
//     node scripts/publish-npm.js --check                      # only tests the access to npm
//     node scripts/publish-npm.js FOLDER_WITH_THE_NODE_FILES
//
// CONTRIBUTING.md explains the variables NPM_SCOPE and NPM_TOKEN. REPOSITORY_URL is the address of the
// repository. The script skips what is already published, so it can run again. It does not change the checkout.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const manifest = require('../package.json');

const { NPM_SCOPE: scope, NPM_TOKEN: token, REPOSITORY_URL: url } = process.env;
const { version } = manifest;
const gitHead = process.env.GITHUB_SHA;
const root = join(__dirname, '..');

/** Windows comes first: npm often refuses its name as spam, unless it has a scope. */
const PLATFORMS = fs.readdirSync(join(root, 'npm')).sort().toReversed();

const plainName = platform => `${manifest.name}-${platform}`;
const publicName = platform => (scope ? `${scope}/${plainName(platform)}` : plainName(platform));

assert.ok(url, 'REPOSITORY_URL is not set');
assert.match(scope || '@none', /^@[\w.-]+$/, `NPM_SCOPE must be like @owner, got "${scope}"`);

const staging = fs.mkdtempSync(join(tmpdir(), 'imqueue-publish-'));

try {
    // Stage all first: with a binary missing, nothing is published.
    const isCheck = process.argv[2] === '--check';
    const packages = isCheck ? [] : [...PLATFORMS.map(stagePlatform), stageMain()];

    checkAccess([...PLATFORMS.map(publicName), manifest.name]);
    if (!isCheck && !view(manifest.name)) {
        publish(stageReservation());
    }
    packages.forEach(publish);
} finally {
    fs.rmSync(staging, { force: true, recursive: true });
}

/** With a token, each name must be free or ours. Without one, each package must exist. */
function checkAccess(names) {
    const user = token && run('npm', 'whoami');

    for (const name of names) {
        const published = view(name);

        assert.ok(user || published, `set NPM_TOKEN: trusted publishing cannot create ${name}`);
        // Not each registry names the owners. npm prints one as `name <email>`.
        if (user && published?.maintainers) {
            const owners = published.maintainers.map(owner => owner.name ?? owner.split(' ')[0]);
            assert.ok(owners.includes(user), `${name} belongs to ${owners}, not to ${user}`);
        }
    }
}

/** npm may also refuse the main name. An empty version shows that first, and keeps others from taking the name. */
function stageReservation() {
    return writeManifest(fs.mkdtempSync(join(staging, 'empty-')), {
        name: manifest.name,
        version: '0.0.0',
    });
}

function stagePlatform(platform) {
    const directory = join(staging, platform);

    fs.cpSync(join(root, 'npm', platform), directory, { recursive: true });
    const own = require(join(directory, 'package.json'));
    fs.copyFileSync(join(process.argv[2], own.main), join(directory, own.main));
    fs.copyFileSync(join(root, 'LICENSE'), join(directory, 'LICENSE'));
    return writeManifest(directory, { ...own, name: publicName(platform) });
}

function stageMain() {
    // By an alias, a package with a scope is installed under the name that the loader looks for.
    const dependencies = PLATFORMS.map(platform => [
        plainName(platform),
        scope ? `npm:${publicName(platform)}@${version}` : version,
    ]);

    run(
        'tar',
        '--exclude=*.node',
        '-xzf',
        run('npm', 'pack', '--silent', '--ignore-scripts', root),
    );
    return writeManifest(join(staging, 'package'), {
        ...manifest,
        optionalDependencies: Object.fromEntries(dependencies),
    });
}

/** npm needs the repository for provenance, and `doctor` links to the homepage. */
function writeManifest(directory, fields) {
    const links = { homepage: url, repository: { type: 'git', url: `git+${url}.git` } };

    fs.writeFileSync(
        join(directory, 'package.json'),
        JSON.stringify({ ...fields, ...links, gitHead }, null, 2),
    );
    return { directory, ...fields };
}

function publish({ directory, ...own }) {
    const spec = `${own.name}@${own.version}`;
    const published = view(spec);
    const tag = own.version.includes('-') ? 'next' : 'latest';

    if (published?.version === own.version) {
        assert.ok(
            published.gitHead === gitHead,
            `${spec} is from another commit: raise the version`,
        );
        console.log(`skipped ${spec}`);
    } else {
        run('npm', 'publish', directory, '--ignore-scripts', '--access', 'public', '--tag', tag);
        console.log(`published ${spec}`);
    }
}

/** The manifest of a published package, or `undefined` if there is no such package or version. */
function view(spec) {
    try {
        // A package without the tag `latest` gives no output.
        return JSON.parse(run('npm', 'view', '--json', spec) || '{}');
    } catch (error) {
        if (!error.stdout?.includes('E404')) {
            throw error;
        }
        return undefined;
    }
}

function run(command, ...args) {
    return execFileSync(command, args, { cwd: staging, encoding: 'utf8', stdio: 'pipe' }).trim();
}
