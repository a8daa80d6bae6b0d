'use strict';

const { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { dirname, join } = require('node:path');

const { corePath } = require('../../harness/imqueue.js');
const { ROOT } = require('./repository.js');
const { runNode } = require('./run-node.js');

/** The `@imqueue` directory that holds the core under test. */
const SCOPE = dirname(dirname(corePath));

/**
 * Gives each test a temporary directory, with this package linked into `app/node_modules`.
 * Names are relative to that directory, and programs run in `app`.
 *
 * @param {() => Record<string, string>} [env] - returns the variables to add for a program
 */
function useApp(env = () => ({})) {
    let directory;

    function place(name) {
        mkdirSync(dirname(join(directory, name)), { recursive: true });
        return join(directory, name);
    }

    const link = (target, name) => symlinkSync(target, place(name));
    const write = (name, text) => writeFileSync(place(name), text);
    const run = (...args) => runNode(args, { cwd: join(directory, 'app'), env: env() });

    beforeEach(() => {
        directory = mkdtempSync(join(tmpdir(), 'imqueue-app-'));
        link(ROOT, 'app/node_modules/imqueue-udp-cluster');
    });

    afterEach(() => rmSync(directory, { recursive: true }));

    return { link, place, run, write };
}

/** The result of a program that prints `stdout` and exits cleanly. */
const success = stdout => ({ code: 0, signal: null, stderr: '', stdout });

module.exports = { SCOPE, success, useApp };
