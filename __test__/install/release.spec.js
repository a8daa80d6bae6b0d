'use strict';

// Rehearses the npm part of the release workflow against Verdaccio, a local registry.

const { copyFileSync, existsSync, readdirSync } = require('node:fs');
const { join } = require('node:path');

const { homepage, name, version } = require('../../package.json');
const { freeTcpPort } = require('../../testing/ports.js');
const { ServerProcess } = require('../../testing/server-process.js');
const { Project, ROOT } = require('./project.js');

const PLATFORMS = readdirSync(join(ROOT, 'npm'));

jest.setTimeout(300_000);

describe('a release', () => {
    let publisher, user, verdaccio;

    const script = (file, ...args) => publisher.run('node', join(ROOT, 'scripts', file), ...args);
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
            listen,
            packages: {
                [`${name}*`]: { access: '$all', publish: '$all', unpublish: '$all' },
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
        publisher.write('npmrc', `//${listen}/:_authToken=anonymous\n`);
        for (const { env } of [publisher, user]) {
            env.npm_config_cache = join(publisher.directory, 'cache');
            env.npm_config_prefer_offline = 'false';
            env.npm_config_registry = `http://${listen}/`;
            env.npm_config_userconfig = join(publisher.directory, 'npmrc');
        }
    }

    it('should need a tag and a repository that match package.json', async () => {
        const check = (...args) => script('check-release.js', ...args);

        await check(`v${version}`, homepage);
        await expect(check('v0.0.0', homepage)).rejects.toThrow('the tag is v0.0.0');
        await expect(check(`v${version}`, `${homepage}-fork`)).rejects.toThrow('npm pkg set');
    });

    it('should resume after a failure, and give a user a working service', async () => {
        await user.run('npm', 'pkg', 'set', 'overrides.@imqueue/core=2.0.26');
        await user.run('npm', 'install', '@imqueue/rpc@1.17.0');
        await startRegistry();

        const binaries = PLATFORMS.map(platform => `${name}.${platform}.node`);
        const built = binaries.filter(binary => existsSync(join(ROOT, binary)));
        built.forEach(it => copyFileSync(join(ROOT, it), join(publisher.directory, it)));
        await expect(publish()).rejects.toThrow(/ENOENT.*\.node/);

        // If npm installs one of these, the service fails.
        binaries.filter(it => !built.includes(it)).forEach(it => publisher.write(it, 'foreign'));
        expect(await publish()).toEqual([...PLATFORMS.map(() => 'published'), 'published']);

        // As if the first run had failed at the last package.
        await publisher.run('npm', 'unpublish', '--force', name);
        expect(await publish()).toEqual([...PLATFORMS.map(() => 'skipped'), 'published']);

        await user.run('npm', 'install', name);
        expect(await user.callService('node')).toBe('42');
        expect(await user.run('npx', '--offline', name, '--help')).toMatch(/^Usage: /);

        const esm = `
            import { RustUDPClusterManager } from '${name}';
            import { startFleet } from '${name}/testing';`;
        await user.run('node', '--input-type=module', '-e', esm);
    });
});
