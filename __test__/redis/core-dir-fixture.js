'use strict';

// core-dir.spec.js runs these tests with a fake core, which exports its own folder.

const { execFileSync } = require('node:child_process');
const { join } = require('node:path');

const { ROOT } = require('../support/repository.js');

const FOLDER = join(process.env.IMQ_CORE_DIR, 'node_modules/@imqueue/core');
const OWN_CORE = join(ROOT, 'node_modules/@imqueue/core/index.js');

const run = source =>
    execFileSync(process.execPath, ['--eval', source], {
        cwd: ROOT,
        encoding: 'utf8',
        stdio: 'pipe',
    });

test('a spec gets that core', () => {
    expect(require('@imqueue/core').folder).toBe(FOLDER);
});

test.each(["require('@imqueue/core')", "await import('@imqueue/core')"])(
    'a child process gets it from %s',
    load => {
        expect(run(`(async () => console.log((${load}).folder))()`)).toBe(`${FOLDER}\n`);
    },
);

test("neither can load the checkout's core by its path", () => {
    // Jest replaces a resolver's error with its own.
    expect(() => require(OWN_CORE)).toThrow(`Cannot find module '${OWN_CORE}'`);
    expect(() => run(`require(${JSON.stringify(OWN_CORE)})`)).toThrow("isn't in IMQ_CORE_DIR");
});
