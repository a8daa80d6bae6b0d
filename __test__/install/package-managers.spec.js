'use strict';

const { Project, ROOT } = require('./project.js');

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

    it.each(
        [
            { name: 'npm', field: 'overrides' },
            { name: 'pnpm', field: 'resolutions', tool: 'pnpm@10.34.9' },
            { name: 'yarn', field: 'resolutions', tool: 'yarn@1.22.22' },
            { name: 'yarn', field: 'resolutions', tool: '@yarnpkg/cli-dist@4.18.1', isPnp: true },
        ].map(row => [row.tool ?? row.name, row]),
    )('should work with the tarball and %s', async (_, { field, isPnp, name, tool }) => {
        const manager = tool ? await project.installTool(tool, name) : name;
        const tarball = await project.run('npm', 'pack', '--silent', ROOT);
        // Its lock file now has core 1.x.
        await project.run(manager, 'add', '@imqueue/rpc@1.17.0');

        // The steps of docs/migrating.md.
        if (isPnp) {
            project.write('.yarnrc.yml', YARNRC);
        }
        await project.run('npm', 'pkg', 'set', `${field}.@imqueue/core=2.0.26`);
        await project.run(manager, 'add', '-E', '@imqueue/core@2.0.26', `./${tarball}`);

        expect(await project.callService(...(isPnp ? [manager, 'node'] : ['node']))).toBe('42');
    });
});
