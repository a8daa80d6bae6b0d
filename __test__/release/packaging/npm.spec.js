'use strict';

const { Project } = require('../../support/project.js');

const project = new Project();

afterAll(() => project.remove());

it('answers a call after npm installs the tarball into an rpc 1.x service', async () => {
    await project.run('npm', 'add', '@imqueue/rpc@1.17.0');
    await project.adoptPackage('npm', 'overrides');

    expect(await project.callService('node')).toBe('42');
}, 300_000);
