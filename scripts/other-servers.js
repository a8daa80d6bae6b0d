'use strict';

// Installs extra servers from conda-forge into .cache/, for the system tests and `.ci/run`.

const { existsSync } = require('node:fs');
const { join } = require('node:path');

const { CACHE, installFromConda } = require('../lib/testing/conda.js');

const SERVERS = ['redis-server=6.2', 'redis-server=8.8', 'valkey-server=9.1'].map(spec => {
    const [name, version] = spec.split('=');
    const prefix = join(CACHE, `${name}-${version}`);

    return { prefix, program: join(prefix, 'bin', name), spec };
});

exports.SERVERS = SERVERS;

if (require.main === module) {
    for (const { prefix, spec } of SERVERS.filter(({ program }) => !existsSync(program))) {
        try {
            installFromConda(spec, prefix);
            console.log(`Installed ${spec} into ${prefix}.`);
        } catch (error) {
            console.warn(`The tests on ${spec} will be skipped: ${error.message}`);
        }
    }
}
