'use strict';

// Rehearses the npm part of RELEASING.md, against a local registry.

const { copyFileSync, cpSync, existsSync, readdirSync } = require('node:fs');
const { delimiter, dirname, join } = require('node:path');

const { files, name, version: builtVersion } = require('../../../package.json');
const { Project } = require('../../support/project.js');
const { ROOT } = require('../../support/repository.js');
const { Registry } = require('./registry.js');

const PLATFORMS = readdirSync(join(ROOT, 'npm'));
const BINARIES = PLATFORMS.map(platform => `${name}.${platform}.node`);
const REPOSITORY_URL = 'https://example.com/owner/repository';

/** The files that the release scripts need. */
const CHECKOUT = [
    ...files.filter(file => file !== '*.node'),
    ...['package.json', 'package-lock.json', 'README.md', 'LICENSE', 'npm', 'scripts'],
    ...['Cargo.toml', 'Cargo.lock', 'fuzz/Cargo.lock', 'deploy/helm'],
];

/** One of these matches the checkout's version, which is compiled into the binary. */
const [STABLE] = builtVersion.split('-');
const PRERELEASE = builtVersion === STABLE ? `${STABLE}-rc.1` : builtVersion;

jest.setTimeout(900_000);

describe.each(['npm@11.21.3', 'npm@12.2.3'])('a release with %s', npm => {
    /** `maintainer` has an npm token, while `job` only has a GitHub workflow's OIDC identity. */
    let checkout, job, maintainer, registry, user;

    const script = (who, file, ...args) =>
        who.run('node', join(checkout.directory, 'scripts', file), ...args);
    const reserve = () => script(maintainer, 'publish-npm.js', '--reserve');
    const check = () => script(job, 'publish-npm.js', '--check');
    const publish = async (...flags) =>
        (await script(job, 'publish-npm.js', ...flags, '.')).match(/^\w+/gm);
    const setVersion = version => script(maintainer, 'version.js', version);
    const distTags = async () => (await user.run('npm', 'dist-tag', 'ls', name)).split('\n').sort();
    const forAll = word => Array(PLATFORMS.length + 1).fill(word);

    beforeAll(async () => {
        [checkout, job, maintainer, user] = Array.from({ length: 4 }, () => new Project());
        registry = new Registry();
        CHECKOUT.forEach(file =>
            cpSync(join(ROOT, file), join(checkout.directory, file), { recursive: true }),
        );
        // The maintainer has updated the install steps. publish.spec.js checks that they have to.
        ['README.md', 'docs/install.md'].forEach(file => checkout.write(file, `npm add ${name}`));
        await user.run('npm', 'pkg', 'set', 'overrides.@imqueue/core=2.0.26');
        await user.run('npm', 'install', '@imqueue/rpc@1.17.0');
        await registry.start();

        const program = await job.installTool(npm, 'npm');

        for (const project of [job, maintainer, user]) {
            registry.connect(project, project === maintainer && registry.token);
            project.env.PATH = [dirname(program), project.env.PATH].join(delimiter);
            Object.assign(project.env, { NPM_SCOPE: '@owner', REPOSITORY_URL });
        }
        Object.assign(job.env, {
            GITHUB_ACTIONS: 'true',
            GITHUB_SHA: 'first',
            NPM_ID_TOKEN: 'owner/repository release.yml release',
        });
    });

    afterAll(async () => {
        await registry.stop();
        [checkout, job, maintainer, user].forEach(project => project.remove());
    });

    async function expectInstall(version) {
        await user.run('npm', 'install', `${name}@latest`);
        expect(await user.run('npx', '--no', '--', name, '--version')).toBe(version);
        expect(await user.run('sh', '-c', `ls node_modules/${name}-*`)).toContain(
            'THIRD-PARTY-NOTICES.txt',
        );
        const answer = await user.callService('node').catch(error => error.message);

        // For any other version, the mismatch error proves that this platform's package was loaded.
        expect(answer).toMatch(
            version === builtVersion ? /^42$/ : `found a native binary of version ${builtVersion}`,
        );
    }

    // The tests build on each other.

    it('packs every package in a dry run, before any names are reserved', async () => {
        const built = BINARIES.filter(binary => existsSync(join(ROOT, binary)));

        expect(`npm@${await job.run('npm', '--version')}`).toBe(npm);
        built.forEach(binary => copyFileSync(join(ROOT, binary), join(job.directory, binary)));
        await expect(publish('--dry-run')).rejects.toThrow(/ENOENT.*\.node/);

        // Fake the other platforms' binaries. The service would fail if npm installed one of them.
        BINARIES.filter(binary => !built.includes(binary)).forEach(binary =>
            job.write(binary, 'foreign'),
        );
        expect(await publish('--dry-run')).toEqual(forAll('packed'));
        await expect(check()).rejects.toThrow('publish-npm.js --reserve');
    });

    it('reserves nothing if a name is taken or rejected', async () => {
        const taken = `@stranger/${name}-darwin-arm64`;
        const manifest = { files: [], maintainers: [{ name: 'stranger' }], version: '1.0.0' };

        maintainer.write('package.json', JSON.stringify({ ...manifest, name: taken }));
        await maintainer.run('npm', 'publish');
        maintainer.env.NPM_SCOPE = '@stranger';
        await expect(reserve()).rejects.toThrow(`${taken} belongs to stranger, not to owner`);

        maintainer.env.NPM_SCOPE = '';
        await expect(reserve()).rejects.toThrow(/403.*win32/);
        await expect(user.run('npm', 'view', `${name}-darwin-arm64`)).rejects.toThrow('E404');
        maintainer.env.NPM_SCOPE = '@owner';
    });

    it('also reserves the unscoped names, and only warns about those that it cannot get', async () => {
        const taken = `${name}-linux-arm64-musl`;
        const manifest = { files: [], maintainers: [{ name: 'stranger' }], version: '1.0.0' };

        maintainer.write('package.json', JSON.stringify({ ...manifest, name: taken }));
        await maintainer.run('npm', 'publish');
        const output = await reserve();

        expect(output.match(/(?<=^WARNING: could not reserve )[\w-]+/gm)).toEqual([
            `${name}-win32-x64-msvc`,
            taken,
        ]);
        expect(output).toContain(`${taken} belongs to stranger`);
        expect(output.match(/^npm trust /gm)).toHaveLength(PLATFORMS.length + 1);
        expect(await user.run('npm', 'view', `${name}-darwin-arm64`, 'version')).toBe('0.0.0');
    });

    it('publishes nothing until every package trusts the workflow', async () => {
        const commands = (await reserve()).match(/^npm trust .*/gm);
        const last = commands.pop();

        for (const command of commands) {
            await maintainer.run(...command.split(' '));
        }
        await expect(publish()).rejects.toThrow(last);
        expect(await user.run('npm', 'view', `@owner/${name}-darwin-x64`, 'version')).toBe('0.0.0');
        await maintainer.run(...last.split(' '));
    });

    it('installs the prerelease as `latest` instead of the empty placeholder', async () => {
        await setVersion(PRERELEASE);
        expect(await publish()).toEqual(forAll('published'));
        await expectInstall(PRERELEASE);
    });

    it('resumes a partial release, but only from the same commit', async () => {
        await setVersion(STABLE);
        expect(await publish()).toEqual(forAll('published'));

        // Pretend that the first run failed on the last package.
        await maintainer.run('npm', 'unpublish', '--force', `${name}@${STABLE}`);
        job.env.GITHUB_SHA = 'second';
        await expect(check()).rejects.toThrow('is from another commit');
        await expect(publish()).rejects.toThrow('is from another commit');
        job.env.GITHUB_SHA = 'first';
        expect(await publish()).toEqual([...PLATFORMS.map(() => 'skipped'), 'published']);

        await expectInstall(STABLE);
        expect(await user.run('npx', '--no', name, 'help')).toContain('doctor');
        expect(await user.run('npm', 'view', name, 'homepage')).toBe(REPOSITORY_URL);
        const esm = `
            import { RustUDPClusterManager } from '${name}';
            import { startFleet } from '${name}/testing';`;
        await user.run('node', '--input-type=module', '-e', esm);
    });

    it("tags a prerelease as `next` once there's a stable version", async () => {
        await setVersion('999.0.0-rc.1');
        await publish();
        expect(await distTags()).toEqual([`latest: ${STABLE}`, 'next: 999.0.0-rc.1']);
    });
});
