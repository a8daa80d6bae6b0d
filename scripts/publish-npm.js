'use strict';

// Publishes one npm package per platform, waits until the registry serves them all, and then
// publishes the main package, which depends on them.
//
//     node scripts/publish-npm.js --reserve          # once, from a terminal: creates the packages
//     node scripts/publish-npm.js --check            # checks that this job may publish them
//     node scripts/publish-npm.js --dry-run FOLDER   # packs them without publishing
//     node scripts/publish-npm.js FOLDER             # FOLDER holds every platform's .node file
//
// The release workflow uses trusted publishing instead of a token: npm accepts the identity that
// GitHub gives the job. That only works for existing packages, hence `--reserve`.
//
// Set REPOSITORY_URL to the repository's URL. See RELEASING.md for NPM_SCOPE. The script is safe
// to rerun at any point, and doesn't modify the checkout.

const assert = require('node:assert/strict');
const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { parseArgs } = require('node:util');

const manifest = require('../package.json');

const { GITHUB_SHA: gitHead, NPM_SCOPE: scope, REPOSITORY_URL: url } = process.env;
const { version } = manifest;
const root = join(__dirname, '..');

/** The version of the empty package that reserves a name. */
const RESERVATION = '0.0.0';
const LICENSE_FILES = ['LICENSE', 'THIRD-PARTY-NOTICES.txt'];
const PUBLISH = ['publish', '--ignore-scripts', '--access', 'public'];

/** Until the first release, these pages say that the package isn't on npm. */
const UNPUBLISHED = {
    'README.md': /on npm yet|\.tgz/,
    'docs/install.md': /on npm yet/,
};

/** npm scans a new version before serving it, which usually takes minutes but can top an hour. */
const WAIT_SECONDS = Number(process.env.NPM_WAIT_SECONDS ?? 7200);
const POLL_INTERVAL_MS = (1000 * WAIT_SECONDS) / 240;

/** Windows goes first, because npm often rejects its unscoped package name as spam. */
const PLATFORMS = fs.readdirSync(join(root, 'npm')).sort().toReversed();

const plainName = platform => `${manifest.name}-${platform}`;
const publicName = platform => (scope ? `${scope}/${plainName(platform)}` : plainName(platform));
const NAMES = [...PLATFORMS.map(publicName), manifest.name];

const staging = fs.mkdtempSync(join(tmpdir(), 'imqueue-publish-'));

main()
    .catch(error => {
        console.error(`publish-npm: ${error.message}`);
        process.exitCode = 1;
    })
    .finally(() => fs.rmSync(staging, { force: true, recursive: true }));

async function main() {
    const flag = { type: 'boolean' };
    const options = { check: flag, 'dry-run': flag, reserve: flag };
    const { positionals, values } = parseArgs({ allowPositionals: true, options });
    const [folder] = positionals;

    assert.ok(Object.keys(values).length <= 1, 'pass only one of --reserve, --check and --dry-run');
    assert.match(
        url ?? '',
        /^https:\/\/[^/]+\/[\w.-]+\/[\w.-]+(?<!\.git)$/,
        `REPOSITORY_URL must look like https://github.com/OWNER/NAME, got "${url ?? ''}"`,
    );
    assert.match(scope || '@none', /^@[\w.-]+$/, `NPM_SCOPE must look like @owner, got "${scope}"`);
    assert.ok(WAIT_SECONDS >= 0, 'NPM_WAIT_SECONDS must be a non-negative number');

    if (values.reserve) {
        reserve();
    } else if (values.check) {
        checkInstallSteps();
        NAMES.forEach(checkAccess);
        // This throws if another commit has released this version, before we replace its images.
        NAMES.forEach(isServed);
    } else {
        assert.ok(folder, 'pass the folder with the .node files, --reserve or --check');
        // Stage and check everything first, so a missing binary or permission publishes nothing.
        const platforms = PLATFORMS.map(name => stagePlatform(name, folder));
        const mainPackage = stageMain();

        if (values['dry-run']) {
            [...platforms, mainPackage].forEach(({ directory }) =>
                console.log(`packed ${pack(directory)}`),
            );
        } else {
            checkInstallSteps();
            NAMES.forEach(checkAccess);
            platforms.forEach(publish);
            // npm would silently skip a missing optional dependency and write a broken lockfile.
            await waitUntilServed(platforms);
            publish(mainPackage);
            await waitUntilServed([mainPackage]);
        }
    }
}

/** Publishes an empty version under each unclaimed name, using the maintainer's credentials. */
function reserve() {
    const user = npm(['whoami']).stdout.trim();
    const unclaimed = NAMES.filter(name => !isReserved(name, user));

    NAMES.forEach(name => reserveName(name, unclaimed.includes(name)));
    // The loader requires the unscoped names, so it would run a stranger's package that had one. We
    // don't publish under them, though, so a failure here doesn't block the release.
    for (const name of scope ? PLATFORMS.map(plainName) : []) {
        try {
            reserveName(name, !isReserved(name, user));
        } catch (error) {
            console.log(`WARNING: could not reserve ${name}: ${error.message.split('\n')[0]}`);
        }
    }
    console.log('\nNow let the release workflow publish these packages:\n');
    NAMES.forEach(name => console.log(trustCommand(name)));
}

/** Whether `user` already has this name. Throws if someone else does. */
function isReserved(name, user) {
    const published = view(name);
    // Some registries don't list owners. npm formats each one as `name <email>`.
    const owners = [published?.maintainers ?? user]
        .flat()
        .map(owner => owner.name ?? owner.split(' ')[0]);

    assert.ok(owners.includes(user), `${name} belongs to ${owners}, not to ${user}`);
    return Boolean(published);
}

function reserveName(name, isUnclaimed) {
    if (isUnclaimed) {
        // npm needs the terminal to prompt for two-factor authentication.
        npm([...PUBLISH, stageReservation(name)], { stdio: 'inherit' });
    }
    console.log(`reserved ${name}`);
}

function trustCommand(name) {
    const repository = new URL(url).pathname.slice(1);

    return `npm trust github ${name} --repo ${repository} --file release.yml --environment release --allow-publish --yes`;
}

/** The docs ship with the package, and a published version can't be corrected. */
function checkInstallSteps() {
    const stale = Object.entries(UNPUBLISHED).flatMap(([file, pattern]) =>
        fs
            .readFileSync(join(root, file), 'utf8')
            .split('\n')
            .flatMap((line, index) => (pattern.test(line) ? `${file}:${index + 1}` : [])),
    );

    assert.ok(
        stale.length === 0,
        `the docs still describe an unpublished package, at ${stale.join(', ')}. See "One-time setup" in RELEASING.md`,
    );
}

/**
 * A dry run authenticates like a real one, but only warns on failure, so we check its output.
 * `--force` lets it continue even though the version already exists.
 */
function checkAccess(name) {
    assert.ok(
        view(name),
        `${name} does not exist, and trusted publishing cannot create it. Check NPM_SCOPE, and run from a terminal: node scripts/publish-npm.js --reserve`,
    );
    const dryRun = ['--dry-run', '--force', '--loglevel', 'warn'];
    const { stderr } = npm([...PUBLISH, ...dryRun, stageReservation(name)]);

    assert.ok(
        !stderr.includes('requires you to be logged in'),
        `npm does not let this job publish ${name}. Run from a terminal: ${trustCommand(name)}`,
    );
}

function stageReservation(name) {
    const description = `Reserved for ${manifest.name}. This version is empty`;
    const fields = { description, name, version: RESERVATION };

    return writeManifest(fs.mkdtempSync(join(staging, 'empty-')), fields).directory;
}

function stagePlatform(platform, binaries) {
    const directory = join(staging, platform);

    fs.cpSync(join(root, 'npm', platform), directory, { recursive: true });
    const own = require(join(directory, 'package.json'));
    fs.copyFileSync(join(binaries, own.main), join(directory, own.main));
    LICENSE_FILES.forEach(file => fs.copyFileSync(join(root, file), join(directory, file)));
    return writeManifest(directory, {
        ...own,
        files: [...own.files, ...LICENSE_FILES],
        name: publicName(platform),
    });
}

function stageMain() {
    // An alias installs a scoped package under the unscoped name that the loader expects.
    const dependencies = PLATFORMS.map(platform => [
        plainName(platform),
        scope ? `npm:${publicName(platform)}@${version}` : version,
    ]);

    run('tar', ['--exclude=*.node', '-xzf', pack(root)]);
    return writeManifest(join(staging, 'package'), {
        ...manifest,
        optionalDependencies: Object.fromEntries(dependencies),
    });
}

/** Trusted publishing needs the repository, and `doctor` links to the homepage. */
function writeManifest(directory, fields) {
    const links = { homepage: url, repository: { type: 'git', url: `git+${url}.git` } };

    fs.writeFileSync(
        join(directory, 'package.json'),
        JSON.stringify({ ...fields, ...links, gitHead }, null, 2),
    );
    return { directory, name: fields.name };
}

function publish({ directory, name }) {
    const spec = `${name}@${version}`;

    if (isServed(name)) {
        console.log(`skipped ${spec}`);
        return;
    }
    try {
        npm([...PUBLISH, '--tag', distTag(name), directory]);
        console.log(`published ${spec}`);
    } catch (error) {
        if (!/cannot publish over|EPUBLISHCONFLICT/i.test(error.message)) {
            throw error;
        }
        // An earlier run uploaded it. `waitUntilServed` checks its commit once it's visible.
        console.log(`pending ${spec}`);
    }
}

/** Whether the registry serves this version. Throws if it was built from a different commit. */
function isServed(name) {
    const spec = `${name}@${version}`;
    const published = view(spec);

    if (published?.version !== version) {
        return false;
    }
    assert.ok(published.gitHead === gitHead, `${spec} is from another commit: bump the version`);
    return true;
}

async function waitUntilServed(packages) {
    const deadline = performance.now() + 1000 * WAIT_SECONDS;

    for (const { name } of packages) {
        while (!isServed(name)) {
            assert.ok(
                performance.now() < deadline,
                `the registry still isn't serving ${name}@${version} after ${WAIT_SECONDS} s. Rerun this job later, or bump the version if it never appears`,
            );
            console.error(`waiting for the registry to serve ${name}@${version}`);
            await sleep(POLL_INTERVAL_MS);
        }
    }
}

/**
 * A prerelease gets `next`, so that users keep the stable version. While there is none, it gets
 * `latest`, or else `npm add` would install the empty reservation.
 */
function distTag(name) {
    const latest = view(name)?.version ?? RESERVATION;
    const hasStable = latest !== RESERVATION && !latest.includes('-');

    return version.includes('-') && hasStable ? 'next' : 'latest';
}

/** Returns a published package's manifest, or `undefined` if there's no such version. */
function view(spec) {
    try {
        // npm prints nothing if a package has no `latest` tag, and npm 12 prints an array.
        const json = npm(['view', '--json', '--prefer-online', spec]).stdout.trim();

        return [JSON.parse(json || '{}')].flat()[0] ?? {};
    } catch (error) {
        if (!error.message.includes('E404')) {
            throw error;
        }
        return undefined;
    }
}

/** Packs a directory into `staging`, and returns the name of the tarball. */
function pack(directory) {
    return npm(['pack', '--silent', '--ignore-scripts', directory]).stdout.trim();
}

function npm(args, options) {
    return run('npm', args, options);
}

/** Runs a program in `staging`. Throws with its output if it fails. */
function run(command, args, options) {
    const result = spawnSync(command, args, { cwd: staging, encoding: 'utf8', ...options });
    const output = result.error?.message ?? result.output.join('');

    assert.ok(result.status === 0, `${command} ${args.join(' ')} failed\n${output}`);
    return result;
}
