'use strict';

const { Project } = require('../../support/project.js');

const YARNRC = `packageExtensions:
  '@imqueue/core@*':
    dependencies:
      reflect-metadata: '*'
`;

jest.setTimeout(300_000);

describe('a service on rpc 1.x', () => {
    let project;

    beforeEach(async () => {
        project = new Project();
        const registry = await project.run('npm', 'config', 'get', 'registry');
        project.env.YARN_NPM_REGISTRY_SERVER = registry;
        project.write('.yarnrc', `registry "${registry}"\nignore-scripts true\n`);
    });

    afterEach(() => project.remove());

    it.each([
        { name: 'pnpm', tool: 'pnpm@10.34.9' },
        { name: 'yarn', tool: 'yarn@1.22.22' },
        { name: 'yarn', tool: '@yarnpkg/cli-dist@4.18.1', isPnp: true },
    ])('answers a call after $tool installs the tarball', async ({ isPnp, name, tool }) => {
        const manager = await project.installTool(tool, name);
        // This pins core 1.x in the lockfile.
        await project.run(manager, 'add', '@imqueue/rpc@1.17.0');

        if (isPnp) {
            project.write('.yarnrc.yml', YARNRC);
        }
        await project.adoptPackage(manager, 'resolutions');

        expect(await project.callService(...(isPnp ? [manager, 'node'] : ['node']))).toBe('42');
    });
});
