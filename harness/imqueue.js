'use strict';

// Loads @imqueue from `IMQ_CORE_DIR`, or from this checkout by default.

const { existsSync } = require('node:fs');
const { createRequire } = require('node:module');
const { join, resolve } = require('node:path');

const directory = resolve(process.env.IMQ_CORE_DIR || join(__dirname, '..'));

/** Never falls back to a parent directory, or a test could silently run against the wrong core. */
function locate(name, file = '') {
    if (!existsSync(join(directory, 'node_modules', name))) {
        throw new Error(`${name} is not installed in ${directory}. Check IMQ_CORE_DIR.`);
    }
    return createRequire(join(directory, 'package.json')).resolve(name + file);
}

module.exports = {
    directory,
    locate,
    get core() {
        return require(locate('@imqueue/core'));
    },
    get rpc() {
        return require(locate('@imqueue/rpc'));
    },
    /** `undefined` if @imqueue/job isn't installed there. */
    get job() {
        const isInstalled = existsSync(join(directory, 'node_modules/@imqueue/job'));

        return isInstalled ? require(locate('@imqueue/job')) : undefined;
    },
    get corePath() {
        return locate('@imqueue/core');
    },
    get coreVersion() {
        return require(locate('@imqueue/core', '/package.json')).version;
    },
    /** From 3.5.2 on, core rejects a destroyed queue's `send()` before we see it. */
    get canSendAfterDestroy() {
        return module.exports.coreVersion.localeCompare('3.5.2', 'en', { numeric: true }) < 0;
    },
};
