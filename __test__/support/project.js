'use strict';

const { execFile } = require('node:child_process');
const { copyFileSync, cpSync, mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { dirname, join } = require('node:path');
const { promisify } = require('node:util');

const { CACHE } = require('../../lib/testing/conda.js');
const { ROOT } = require('./repository.js');

/** A user's project outside this repository. Install scripts are disabled, so nothing compiles. */
class Project {
    directory = mkdtempSync(join(tmpdir(), 'imqueue-project-'));
    /** How long each command may take, in milliseconds. */
    timeout = 150_000;
    env = {
        ...process.env,
        // `npm run` points this at our repository.
        npm_config_local_prefix: undefined,
        npm_config_audit: 'false',
        npm_config_ignore_scripts: 'true',
        npm_config_prefer_offline: 'true',
        // Yarn 1 caches tarballs by path, so a shared cache would install a stale one.
        YARN_CACHE_FOLDER: join(this.directory, 'yarn-cache'),
        YARN_ENABLE_SCRIPTS: 'false',
    };

    constructor() {
        this.write('package.json', '{ "name": "service", "private": true }');
    }

    write(name, text) {
        writeFileSync(join(this.directory, name), text);
    }

    /** Runs a command in the project, and resolves with its stdout. Rejects if it fails. */
    async run(command, ...args) {
        const options = { cwd: this.directory, env: this.env, timeout: this.timeout };
        const { stdout } = await promisify(execFile)(command, args, options).catch(error => {
            throw new Error(`${error.message}${error.stdout}`);
        });
        return stdout.trim();
    }

    /**
     * Installs our tarball following docs/install.md. `field` is the package.json key for
     * overrides.
     */
    async adoptPackage(packageManager, field) {
        const tarball = await this.run('npm', 'pack', '--silent', ROOT);

        await this.run('npm', 'pkg', 'set', `${field}.@imqueue/core=2.0.26`);
        await this.run(packageManager, 'add', '-E', '@imqueue/core@2.0.26', `./${tarball}`);
    }

    /**
     * Makes an rpc call over a fleet, and resolves with the reply. `node` is the runtime's command.
     */
    async callService(...node) {
        // rpc 1.x needs farmhash, so reuse the binary that its install script built in our
        // repository.
        const find = "require.resolve('farmhash', { paths: [require.resolve('@imqueue/rpc')] })";
        const farmhash = dirname(await this.run(...node, '-p', find));
        cpSync(join(ROOT, 'node_modules/farmhash/build'), join(farmhash, 'build'), {
            recursive: true,
        });

        copyFileSync(join(ROOT, 'examples/calculator.js'), join(this.directory, 'calculator.js'));
        copyFileSync(
            require.resolve('./fixtures/installed-service.js'),
            join(this.directory, 'service.js'),
        );
        return this.run(...node, 'service.js');
    }

    /** Installs a tool from npm into `.cache/`, and resolves with the path to its executable. */
    async installTool(spec, program) {
        const prefix = join(CACHE, 'tools', spec.replaceAll(/\W/g, '-'));

        await this.run('npm', 'install', '--prefix', prefix, spec);
        return join(prefix, 'node_modules', '.bin', program);
    }

    remove() {
        rmSync(this.directory, { force: true, recursive: true });
    }
}

module.exports = { Project };
