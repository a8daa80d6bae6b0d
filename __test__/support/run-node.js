'use strict';

const path = require('node:path');
const { execFile } = require('node:child_process');
const { readdirSync } = require('node:fs');

const { ROOT } = require('./repository.js');

/**
 * Runs a new Node.js process, by default in the package root.
 *
 * @param {string[]} args - arguments for `node`
 * @param {object} [options]
 * @param {string} [options.cwd]
 * @param {number} [options.timeout] - in ms, after which the process is killed with SIGKILL
 * @param {Record<string, string>} [options.env] - added to the environment
 * @returns {Promise<{ code: number, signal: string | null, stdout: string, stderr: string }>}
 */
function runNode(args, { cwd = ROOT, timeout = 20_000, env = {} } = {}) {
    const options = { cwd, env: { ...process.env, ...env }, killSignal: 'SIGKILL', timeout };

    return new Promise(resolve => {
        execFile(process.execPath, args, options, (error, stdout, stderr) => {
            const { code = 0, signal = null } = error ?? {};
            resolve({ code, signal, stdout, stderr });
        });
    });
}

/** Runs CommonJS source code. `require` resolves relative to the working directory. */
const runScript = (source, options) => runNode(['--eval', source], options);

/** Runs source code as an ES module. */
const runModule = (source, options) => runNode(['--input-type=module', '--eval', source], options);

/** Returns the path to the addon built by `npm run build`. */
function builtBinding() {
    return path.join(
        ROOT,
        readdirSync(ROOT).find(name => name.endsWith('.node')),
    );
}

module.exports = { builtBinding, runModule, runNode, runScript };
