'use strict';

// Makes our manager the process-wide default, for `setDefaultManager()` and the preload
// (../register/). rpc and job create their queues with core's public `IMQ.create`, so we wrap that.

const { createRequire } = require('node:module');
const { join, resolve } = require('node:path');

const { debug } = require('../util/debug.js');
const { findIgnoredVariables } = require('../options.js');
const { ThrottledLogger } = require('../util/logger.js');
const { mismatch } = require('../util/validate.js');
const { oldCoreAdvice } = require('../util/old-core.js');
const { withErrorCode } = require('../util/codes.js');

/** @typedef {typeof import('../../index.js').clusterOptions} ClusterOptions */
/** @typedef {'default-manager' | 'register'} EntryPoint - which one to name in errors */

const CORE = '@imqueue/core';
/** Each of these packages may have installed its own copy of core. */
const USERS_OF_CORE = ['@imqueue/rpc', '@imqueue/job'];
/**
 * These tell our manager from core's. `instanceof` would also reject one from another copy of this
 * package, as after `jest.resetModules()`.
 */
const MANAGER_METHODS = /** @type {const} */ (['init', 'remove', 'sendAndConfirm', 'stats']);

/** The `IMQ` classes whose `create` is already wrapped. @type {WeakSet<object>} */
const wrapped = new WeakSet();
/** The paths of the copies of core that have been imported and wrapped. @type {Set<string>} */
const importedFiles = new Set();
/**
 * The options that hold the process-wide manager. Unless the user sets one, it's created along with
 * the first queue. It stops when its last queue is destroyed, and restarts for the next one.
 */
let shared = /** @type {ReturnType<ClusterOptions> | undefined} */ (undefined);
/** The queue that the manager was created for, if the user didn't set it. */
let createdFor = /** @type {string | undefined} */ (undefined);

/** @type {typeof import('./index.js').setDefaultManager} */
function setDefaultManager(manager) {
    if (!MANAGER_METHODS.every(method => typeof manager?.[method] === 'function')) {
        throw new TypeError(
            mismatch('the default manager', 'an instance of RustUDPClusterManager', manager),
        );
    }
    if (shared && shared.clusterManagers[0] !== manager) {
        throw setupError(
            'default-manager',
            createdFor === undefined
                ? 'setDefaultManager() was already called with a different manager. Call it once, ' +
                      'and import that manager wherever you need it'
                : `queue ${createdFor} was created before setDefaultManager(), so it already has ` +
                      'a different manager. Move the call to its own module, such as setup.js, ' +
                      "and add `import './setup.js'` to every module that creates a queue",
        );
    }
    shared = { clusterManagers: [manager] };
}

/**
 * Finds the copies of core that the program uses.
 *
 * @param {EntryPoint} entryPoint
 * @returns {string[]} the paths to their entry points
 * @throws {Error} with code `ERR_REGISTER` if core isn't installed
 */
function findCores(entryPoint) {
    // Try the main script first, since a globally installed program has its own copy of core. If
    // that's a launcher such as npm or PM2, fall back to the working directory.
    const places = [mainScript(), join(workingDirectory(), 'package.json'), __filename];

    for (const place of places) {
        const users = USERS_OF_CORE.flatMap(name => locate(name, place));
        const cores = [place, ...users].flatMap(user => locate(CORE, user));

        if (cores.length > 0) {
            return [...new Set(cores)];
        }
    }
    throw setupError(
        entryPoint,
        `${CORE} is not installed for ${places[0]} or in ${workingDirectory()}. Add it to your ` +
            "service's dependencies. In a bundle, pass clusterOptions() to your queues instead",
    );
}

/**
 * Wraps every copy of core for an ES module that can't `await`. It can only import the copy that this
 * package resolves, so the others have to be required.
 *
 * @param {any} imported - that copy
 * @param {ClusterOptions} clusterOptions
 * @throws {Error} with code `ERR_REGISTER` if the program could import a copy that we can't reach
 */
function wrapWithoutAwait(imported, clusterOptions) {
    const [ownFile] = locate(CORE, __filename);
    // Under a loader such as tsx, `import` and `require` return different instances of core.
    const hasTwoInstances = tryRequire(ownFile).some(core => imqOf(core) !== imqOf(imported));

    wrapCreate(imported, clusterOptions, 'default-manager');
    importedFiles.add(ownFile);
    for (const file of findCores('default-manager')) {
        const [core] = tryRequire(file);

        if (!importedFiles.has(file) && (!core || hasTwoInstances)) {
            throw setupError(
                'default-manager',
                `a second copy of ${CORE} would not get the manager: ${file}. Keep only one (see ` +
                    '`npm ls @imqueue/core`), or also preload imqueue-udp-cluster/register',
            );
        }
        if (core) {
            wrapCreate(core, clusterOptions, 'default-manager');
        }
    }
}

/** Returns the `IMQ` class of a core that was required or imported. */
function imqOf(/** @type {any} */ core) {
    return core.default?.default ?? core.default;
}

/**
 * Requires a copy of core from an ES module. Returns it in an array, which is empty if that fails:
 * core 3.x can't be required while it's being imported, or by Jest without its ESM support.
 *
 * @type {(file: string) => unknown[]}
 */
function tryRequire(file) {
    try {
        return [require(file)];
    } catch {
        return [];
    }
}

/**
 * Wraps `IMQ.create` in one copy of core, unless it's already wrapped.
 *
 * @param {any} core - the module, as returned by `require` or `import`
 * @param {ClusterOptions} clusterOptions
 * @param {EntryPoint} entryPoint
 * @throws {Error} with code `ERR_REGISTER` if this version of core can't use a manager
 */
function wrapCreate(core, clusterOptions, entryPoint) {
    const IMQ = imqOf(core);
    const create = IMQ?.create;
    const advice = oldCoreAdvice();

    if (advice || typeof create !== 'function') {
        throw setupError(
            entryPoint,
            advice || `this version of ${CORE} does not export IMQ.create()`,
        );
    }
    if (!wrapped.has(IMQ)) {
        wrapped.add(IMQ);
        /** @type {(name: string, options?: object, ...rest: unknown[]) => unknown} */
        IMQ.create = (name, options, ...rest) =>
            create.call(IMQ, name, withManager(name, options ?? {}, clusterOptions), ...rest);
    }
}

/**
 * Adds the manager to a queue's options, unless they already specify a Redis server or manager.
 *
 * @param {string} queueName
 * @param {Record<string, any>} options
 * @param {ClusterOptions} clusterOptions
 */
function withManager(queueName, options, clusterOptions) {
    const { cluster, clusterManagers, host = 'localhost', logger, port = 6379 } = options;

    // rpc defaults to localhost:6379, so we don't treat that address as a deliberate choice.
    if (cluster || clusterManagers || host !== 'localhost' || Number(port) !== 6379) {
        debug('register: skipping queue %s, which has its own Redis or manager', queueName);
        // If the queue has its own manager, that one warns about ignored variables.
        for (const variable of clusterManagers ? [] : findIgnoredVariables({})) {
            const line =
                `${variable} is ignored for ${queueName}; remove its "cluster", "host" and ` +
                '"port" options';

            new ThrottledLogger(logger ?? console, 'imqueue-udp-cluster').write(
                'warn',
                'settingIgnored',
                line,
            );
        }
        return options;
    }
    debug('register: queue %s is using the shared manager', queueName);
    if (!shared) {
        shared = clusterOptions();
        createdFor = queueName;
    }
    // Accept credentials from the environment, since `imq client generate` has no option for them.
    const { REDIS_PASSWORD: password, REDIS_USERNAME: username } = process.env;
    const credentials =
        password && !options.password ? { password, username: options.username || username } : {};

    return { ...options, ...credentials, ...shared };
}

/** Falls back to this folder, because `process.cwd()` throws if a deploy has deleted that one. */
function workingDirectory() {
    try {
        return process.cwd();
    } catch {
        return __dirname;
    }
}

/** Returns the main script's real path, since a global package's command is a symlink. */
function mainScript() {
    const script = resolve(workingDirectory(), process.argv[1] ?? 'package.json');

    return locate(script, script)[0] ?? script;
}

/**
 * Resolves a module relative to the file `from`. Returns its path in an array, which is empty if it
 * isn't found.
 *
 * @type {(name: string, from: string) => string[]}
 */
function locate(name, from) {
    try {
        return [createRequire(from).resolve(name)];
    } catch {
        return [];
    }
}

/** @type {(entryPoint: EntryPoint, reason: string) => Error} */
function setupError(entryPoint, reason) {
    const error = new Error(`imqueue-udp-cluster/${entryPoint} failed: ${reason}`);

    return withErrorCode(error, 'ERR_REGISTER');
}

module.exports = {
    findCores,
    importedFiles,
    setDefaultManager,
    tryRequire,
    wrapCreate,
    wrapWithoutAwait,
};
