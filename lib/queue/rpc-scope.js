'use strict';

// Finds rpc's `scopedCallTimeout()`, which returns the limit of the enclosing `withCallTimeout()`.
//
// Each copy of rpc has its own scopes, and a process can have several: a dependency may install
// another version, and a loader such as tsx evaluates one version twice. Only the client's own copy
// knows its scopes, and the only link to that is the call stack, while the client creates its queue.

const { createRequire } = require('node:module');
const { basename, dirname, sep } = require('node:path');
const { fileURLToPath, pathToFileURL } = require('node:url');
const util = require('node:util');

/** Enough to get past core, and any wrappers around it. */
const MAX_FRAMES = 50;

/** @typedef {() => number | undefined} ScopedCallTimeout */

/**
 * What we've imported, by the URL of the client's script.
 *
 * @type {Map<string, ScopedCallTimeout>}
 */
const imported = new Map();

/**
 * Call this while an rpc client is creating its queue.
 *
 * @param {(found: ScopedCallTimeout) => void} onFound - gets that client's `scopedCallTimeout()`
 *     right away, except for the first client of an ES module
 * @returns {Promise<void>} rejects if its copy of rpc is out of reach, as in a bundle
 */
async function findScopedCallTimeout(onFound) {
    const script = util
        .getCallSites(MAX_FRAMES, { sourceMap: false })
        .map(({ scriptName }) => scriptName)
        .find(name => basename(name) === 'IMQClient.js');

    if (!script) {
        throw new Error('it is not on the call stack');
    }
    // Node.js names an ES module by its URL, and anything else by its path.
    const isImported = script.startsWith('file:');
    const file = isImported ? fileURLToPath(script) : script;
    const load = createRequire(file);
    const entry = load.resolve('@imqueue/rpc');

    // Loading any other copy would succeed, but it would never see a scope.
    if (!file.startsWith(dirname(entry) + sep) || !(isImported || load.cache[file])) {
        throw new Error(`it was not loaded from ${entry}`);
    }
    if (!isImported) {
        return onFound(scopeOf(load(entry)));
    }
    const found =
        imported.get(script) ??
        scopeOf(await import(/* webpackIgnore: true */ pathToFileURL(entry).href));

    imported.set(script, found);
    return onFound(found);
}

/** rpc has had scopes since 3.13. @type {(rpc: any) => ScopedCallTimeout} */
function scopeOf(rpc) {
    return rpc.scopedCallTimeout ?? (() => undefined);
}

exports.findScopedCallTimeout = findScopedCallTimeout;
