'use strict';

const path = require('node:path');
const { execFile } = require('node:child_process');
const { readdirSync } = require('node:fs');

const ROOT = path.join(__dirname, '..', '..');

/**
 * Runs a program in a new Node.js process, in the root folder of the package.
 *
 * @param {string[]} args - what follows `node`
 * @param {object} [options]
 * @param {string} [options.cwd] - another folder
 * @param {number} [options.timeout] - ms until it is killed; then `signal` is SIGKILL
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

/** Runs source text, which may `require` from the root of the package. */
const runScript = (source, options) => runNode(['--eval', source], options);

/** Runs source text as an ES module. */
const runModule = (source, options) => runNode(['--input-type=module', '--eval', source], options);

/** The path of the native binding that `npm run build` has made. */
function builtBinding() {
    return path.join(
        ROOT,
        readdirSync(ROOT).find(name => name.endsWith('.node')),
    );
}

module.exports = { ROOT, builtBinding, runModule, runNode, runScript };
