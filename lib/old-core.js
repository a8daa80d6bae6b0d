// @ts-check
'use strict';

const { readFileSync } = require('node:fs');
const { join } = require('node:path');

/** What to do, if this process has loaded a core that ignores managers. rpc 1.x installs such a one. */
function oldCoreAdvice() {
    const version = Object.keys(require.cache ?? {})
        .filter(file => /@imqueue[\\/]core[\\/]index\.js$/.test(file))
        .map(versionOf)
        .find(one => one?.startsWith('1.'));

    return (
        version &&
        `@imqueue/core ${version} is loaded, which ignores \`clusterManagers\` and uses localhost:6379. Run:` +
            ' npm pkg set "overrides.@imqueue/core=2.0.26" && npm install -E @imqueue/core@2.0.26' +
            ' (with pnpm or yarn: "resolutions" instead of "overrides", and their `add -E`)'
    );
}

/** @returns {string | undefined} */
function versionOf(/** @type {string} */ entryPoint) {
    try {
        return JSON.parse(readFileSync(join(entryPoint, '..', 'package.json'), 'utf8')).version;
    } catch {
        // A bundle has no such file.
        return undefined;
    }
}

exports.oldCoreAdvice = oldCoreAdvice;
