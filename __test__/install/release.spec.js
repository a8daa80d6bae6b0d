'use strict';

// Rehearses the npm part of the release workflow against Verdaccio, a local registry.

const { copyFileSync, existsSync, readdirSync } = require('node:fs');
const { join } = require('node:path');

const { name, version } = require('../../package.json');
const { freeTcpPort } = require('../../lib/testing/ports.js');
const { ServerProcess } = require('../../lib/testing/server-process.js');
const { Project, ROOT } = require('./project.js');

const PLATFORMS = readdirSync(join(ROOT, 'npm'));
const REPOSITORY_URL = 'https://example.com/owner/repository';

jest.setTimeout(600_000);

describe('a release', () => {
    let publisher, user, verdaccio;

    const script = (file, ...args) => publisher.run('node', join(ROOT, 'scripts', file), ...args);
    const check = () => script('publish-npm.js', '--check');
    const publish = async () => (await script('publish-npm.js', '.')).match(/^\w+/gm);

    beforeAll(() => {
        [publisher, user] = [new Project(), new Project()];
    });

    afterAll(async () => {
        await verdaccio?.kill();
        publisher.remove();
        user.remove();
    });

    async function startRegistry() {
        const listen = `127.0.0.1:${await freeTcpPort()}`;
        const config = {
            auth: { htpasswd: { file: 'htpasswd' } },
            listen,
            packages: {
                // As npm often does.
                [`${name}-win32-*`]: { access: '$all', publish: 'nobody' },
                [`${name}*`]: { access: '$all', publish: 'owner', unpublish: 'owner' },
                '@{owner,stranger}/*': { access: '$all', publish: 'owner' },
                '**': { access: '$all', proxy: 'upstream' },
            },
            storage: 'storage',
            uplinks: { upstream: { url: await user.run('npm', 'config', 'get', 'registry') } },
        };
        const program = await publisher.installTool('verdaccio@6.8.0', 'verdaccio');

        publisher.write('config.yaml', JSON.stringify(config));
        verdaccio = new ServerProcess(program, ['-c', join(publisher.directory, 'config.yaml')]);
        await verdaccio.waitForLog(listen, 60_000);

        // Replaces the settings of the developer, so that no real token is in reach.
        publisher.write('npmrc', `//${listen}/:_authToken=\${NPM_TOKEN}\n`);
        for (const { env } of [publisher, user]) {
            env.npm_config_cache = join(publisher.directory, 'cache');
            env.npm_config_prefer_offline = 'false';
            env.npm_config_registry = `http://${listen}/`;
            env.npm_config_userconfig = join(publisher.directory, 'npmrc');
            env.NPM_TOKEN = '';
        }
    }

    /** Makes a new user of the registry the publisher. */
    async function logIn(account) {
        const url = `${publisher.env.npm_config_registry}-/user/org.couchdb.user:${account}`;
        const response = await fetch(url, {
            body: JSON.stringify({ name: account, password: 'password' }),
            headers: { 'content-type': 'application/json' },
            method: 'PUT',
        });

        publisher.env.NPM_TOKEN = (await response.json()).token;
    }

    it('should need a tag that matches package.json', async () => {
        await script('check-release.js', `v${version}`);
        await expect(script('check-release.js', 'v0.0.0')).rejects.toThrow('the tag is v0.0.0');
    });

    it('should resume after a failure, and give a user a working service', async () => {
        await user.run('npm', 'pkg', 'set', 'overrides.@imqueue/core=2.0.26');
        await user.run('npm', 'install', '@imqueue/rpc@1.17.0');
        await startRegistry();

        Object.assign(publisher.env, { GITHUB_SHA: 'first', NPM_SCOPE: '', REPOSITORY_URL });
        await expect(check()).rejects.toThrow('set NPM_TOKEN');
        publisher.env.NPM_TOKEN = 'expired';
        await expect(check()).rejects.toThrow('npm whoami');
        await logIn('owner');

        const taken = {
            name: `@stranger/${name}-win32-x64-msvc`,
            maintainers: [{ name: 'stranger' }],
            version,
        };
        publisher.write('package.json', JSON.stringify({ ...taken, files: [] }));
        await publisher.run('npm', 'publish');
        publisher.env.NPM_SCOPE = '@stranger';
        await expect(check()).rejects.toThrow('belongs to stranger, not to owner');
        publisher.env.NPM_SCOPE = '';

        const binaries = PLATFORMS.map(platform => `${name}.${platform}.node`);
        const built = binaries.filter(binary => existsSync(join(ROOT, binary)));
        built.forEach(it => copyFileSync(join(ROOT, it), join(publisher.directory, it)));
        await expect(publish()).rejects.toThrow(/ENOENT.*\.node/);

        // If npm installs one of these, the service fails.
        binaries.filter(it => !built.includes(it)).forEach(it => publisher.write(it, 'foreign'));
        await expect(publish()).rejects.toThrow(/403.*win32/);
        await expect(user.run('npm', 'view', `${name}-darwin-arm64`)).rejects.toThrow('E404');
        expect(await user.run('npm', 'view', name, 'version')).toBe('0.0.0');

        publisher.env.NPM_SCOPE = '@owner';
        expect(await publish()).toEqual([...PLATFORMS.map(() => 'published'), 'published']);

        // As if the first run had failed at the last package.
        await publisher.run('npm', 'unpublish', '--force', `${name}@${version}`);
        publisher.env.GITHUB_SHA = 'second';
        await expect(publish()).rejects.toThrow('is from another commit');
        publisher.env.GITHUB_SHA = 'first';
        expect(await publish()).toEqual([...PLATFORMS.map(() => 'skipped'), 'published']);

        await user.run('npm', 'install', name);
        expect(await user.callService('node')).toBe('42');
        expect(await user.run('npx', '--no', name, 'doctor', '--help')).toContain('--expect');
        expect(await user.run('npm', 'view', name, 'homepage')).toBe(REPOSITORY_URL);

        const esm = `
            import { RustUDPClusterManager } from '${name}';
            import { startFleet } from '${name}/testing';`;
        await user.run('node', '--input-type=module', '-e', esm);
    });
});
