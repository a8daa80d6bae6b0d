'use strict';

// With `IMQ_CORE_DIR`, anything that would load this checkout's @imqueue gets that directory's
// instead, including examples/ and lib/. jest.config.js uses this file as Jest's resolver, and
// redirect-preload.js applies the same rule to child processes.

const { realpathSync } = require('node:fs');
const { join, sep } = require('node:path');

const { directory, locate } = require('./imqueue.js');

const scopeIn = project => realpathSync(join(project, 'node_modules', '@imqueue')) + sep;

const OWN_SCOPE = scopeIn(join(__dirname, '..'));
const IS_REDIRECTED = scopeIn(directory) !== OWN_SCOPE;

/** The dependencies that npm nests inside these packages, such as TypeScript, don't count. */
const isOwnCopy = file =>
    file.startsWith(OWN_SCOPE) && !file.includes('node_modules', OWN_SCOPE.length);

/**
 * Returns the file to load for `specifier`, which would normally resolve to `file`.
 *
 * @throws {Error} if it asks for the checkout's copy by its path, which can't be redirected
 */
function redirect(specifier, file) {
    if (!IS_REDIRECTED || !isOwnCopy(file)) {
        return file;
    }
    const [, name, subpath] = /^(@imqueue\/[^/]+)(.*)/.exec(specifier) ?? [];

    if (!name) {
        throw new Error(`${file} isn't in IMQ_CORE_DIR (${directory}). Load it by package name.`);
    }
    return locate(name, subpath);
}

module.exports = {
    redirect,
    sync: (specifier, options) => redirect(specifier, options.defaultResolver(specifier, options)),
};
