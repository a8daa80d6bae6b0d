// @ts-check
'use strict';

// Makes the manager the default of a process. rpc and job make each queue with the public `IMQ.create` of core, so we wrap that.

const { createRequire } = require('node:module');
const { join, resolve } = require('node:path');

const { clusterOptions } = require('../index.js');
const { oldCoreAdvice } = require('./old-core.js');

const CORE = '@imqueue/core';
/** Each of them may have a core of its own. */
const USERS_OF_CORE = ['@imqueue/rpc', '@imqueue/job'];

/** @type {WeakSet<object>} */
const wrapped = new WeakSet();
/** Made for the first queue. It starts again for a queue that follows the last one. */
let shared = /** @type {ReturnType<typeof clusterOptions> | undefined} */ (undefined);

/** The entry points of the copies of core that the program uses. */
function findCores() {
    // A global program has its own copies. A launcher, such as npm or PM2, has none.
    const places = [mainScript(), join(process.cwd(), 'package.json'), __filename];

    for (const place of places) {
        const users = USERS_OF_CORE.flatMap(name => locate(name, place));
        const cores = [place, ...users].flatMap(user => locate(CORE, user));

        if (cores.length > 0) {
            return [...new Set(cores)];
        }
    }
    throw failure(
        `${CORE} is installed neither for ${places[0]} nor in ${process.cwd()}.` +
            ' Add it to the dependencies of your service. In a bundle, pass clusterOptions() to your queues instead',
    );
}

/** @param {any} core - what `require` or `import` gives for core */
function wrapCreate(core) {
    const IMQ = core.default?.default ?? core.default;
    const create = IMQ?.create;
    const advice = oldCoreAdvice();

    if (advice || typeof create !== 'function') {
        throw failure(advice || `this version of ${CORE} does not export IMQ.create()`);
    }
    if (!wrapped.has(IMQ)) {
        wrapped.add(IMQ);
        /** @type {(name: string, options?: object, ...rest: unknown[]) => unknown} */
        IMQ.create = (name, options, ...rest) =>
            create.call(IMQ, name, withManager(options ?? {}), ...rest);
    }
}

function withManager(/** @type {Record<string, any>} */ options) {
    const { cluster, clusterManagers, host = 'localhost', logger, port = 6379 } = options;

    // rpc fills in localhost:6379 by itself, so that address does not count as a choice.
    if (cluster || clusterManagers || host !== 'localhost' || Number(port) !== 6379) {
        return options;
    }
    shared ??= clusterOptions(process.env, { logger });
    // `imq client generate` has no option for a login.
    const { REDIS_PASSWORD: password, REDIS_USERNAME: username } = process.env;
    const login =
        password && !options.password ? { password, username: options.username || username } : {};

    return { ...options, ...login, ...shared };
}

/** Follows symbolic links: the command of a global package is one. */
function mainScript() {
    const script = resolve(process.argv[1] ?? 'package.json');

    return locate(script, script)[0] ?? script;
}

/** @type {(name: string, from: string) => string[]} */
function locate(name, from) {
    try {
        return [createRequire(from).resolve(name)];
    } catch {
        return [];
    }
}

function failure(/** @type {string} */ reason) {
    const error = new Error(`imqueue-udp-cluster/register cannot work: ${reason}`);

    return Object.assign(error, { code: 'ERR_REGISTER' });
}

module.exports = { findCores, wrapCreate };
