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

/**
 * Call this while an rpc client is creating its queue.
 *
 * @returns {Promise<() => number | undefined>} that client's `scopedCallTimeout()`. Rejects if its
 *     copy of rpc is out of reach, as in a bundle
 */
async function findScopedCallTimeout() {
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
    const rpc = isImported
        ? await import(/* webpackIgnore: true */ pathToFileURL(entry).href)
        : load(entry);

    // rpc has had scopes since 3.13.
    return rpc.scopedCallTimeout ?? (() => undefined);
}

exports.findScopedCallTimeout = findScopedCallTimeout;
