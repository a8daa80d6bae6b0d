'use strict';

const { execFile } = require('node:child_process');
const { copyFileSync, cpSync, mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { dirname, join } = require('node:path');
const { promisify } = require('node:util');

const { CACHE } = require('../../lib/testing/conda.js');

const ROOT = join(__dirname, '..', '..');

/** The project of a user, outside of this repository. Install scripts are off: nothing compiles. */
class Project {
    directory = mkdtempSync(join(tmpdir(), 'imqueue-project-'));
    env = {
        ...process.env,
        // As `npm run` sets it, it points to this repository.
        npm_config_local_prefix: undefined,
        npm_config_audit: 'false',
        npm_config_ignore_scripts: 'true',
        npm_config_prefer_offline: 'true',
        // Yarn 1 caches a tarball by its path, and would test that of an earlier run.
        YARN_CACHE_FOLDER: join(this.directory, 'yarn-cache'),
        YARN_ENABLE_SCRIPTS: 'false',
    };

    constructor() {
        this.write('package.json', '{ "name": "service", "private": true }');
    }

    write(name, text) {
        writeFileSync(join(this.directory, name), text);
    }

    /** Resolves with the output of a command. Rejects if it fails. */
    async run(command, ...args) {
        const options = { cwd: this.directory, env: this.env, timeout: 150_000 };
        const { stdout } = await promisify(execFile)(command, args, options).catch(error => {
            throw new Error(`${error.message}${error.stdout}`);
        });
        return stdout.trim();
    }

    /** Installs our tarball as docs/install.md describes. `field` is where overrides go. */
    async adoptPackage(packageManager, field) {
        const tarball = await this.run('npm', 'pack', '--silent', ROOT);

        await this.run('npm', 'pkg', 'set', `${field}.@imqueue/core=2.0.26`);
        await this.run(packageManager, 'add', '-E', '@imqueue/core@2.0.26', `./${tarball}`);
    }

    /** Resolves with the answer to an rpc call over a fleet. `node` is the command of Node.js. */
    async callService(...node) {
        // The install script of farmhash, which rpc 1.x needs, has already run in this repository.
        const find = "require.resolve('farmhash', { paths: [require.resolve('@imqueue/rpc')] })";
        const farmhash = dirname(await this.run(...node, '-p', find));
        cpSync(join(ROOT, 'node_modules/farmhash/build'), join(farmhash, 'build'), {
            recursive: true,
        });

        copyFileSync(join(ROOT, 'examples/calculator.js'), join(this.directory, 'calculator.js'));
        copyFileSync(
            require.resolve('../fixtures/installed-service.js'),
            join(this.directory, 'service.js'),
        );
        return this.run(...node, 'service.js');
    }

    /** Installs a program from npm into `.cache/`. Resolves with its path. */
    async installTool(spec, program) {
        const prefix = join(CACHE, 'tools', spec.replaceAll(/\W/g, '-'));

        await this.run('npm', 'install', '--prefix', prefix, spec);
        return join(prefix, 'node_modules', '.bin', program);
    }

    remove() {
        rmSync(this.directory, { force: true, recursive: true });
    }
}

module.exports = { Project, ROOT };
