'use strict';

// Finds the installed @imqueue/core, and knows which Redis commands each version sends.

const { createHash } = require('node:crypto');
const { createRequire } = require('node:module');
const { resolve } = require('node:path');

/** @typedef {Parameters<import('../../fleet/connection.js').Connection['execute']>} Command */

const SCRIPT = 'return 1';
const SCRIPT_HASH = createHash('sha1').update(SCRIPT).digest('hex');

/**
 * Returns the version of core that rpc would load here, or the top-level one if there's no rpc.
 *
 * @returns {string | undefined}
 */
function findCoreVersion() {
    // This throws if a deploy has deleted the working directory.
    const here = () => createRequire(resolve('index.js'));

    for (const find of [() => createRequire(here().resolve('@imqueue/rpc')), here]) {
        try {
            return find()('@imqueue/core/package.json').version;
        } catch {
            // Not installed there, so try the next location.
        }
    }
    return undefined;
}

/**
 * Returns harmless examples of the commands that a version of core needs in any of its modes, apart
 * from those that our transport needs too. See "Stock services" in docs/acl.md.
 *
 * @param {string | undefined} version - by default, the latest
 * @param {string} key - an empty queue's key. The commands only create `KEY:lock`
 * @param {number} blockSeconds
 * @returns {Command[]}
 */
function stockCommands(version, key, blockSeconds) {
    const lock = `${key}:lock`;
    const isFrom = (/** @type {string} */ first) => !version || !isOlder(version, first);
    /** @type {[isSent: boolean, ...commands: Command[]][]} */
    const groups = [
        [
            true,
            ['SETNX', lock, ''],
            ['CLIENT SETNAME', `${key}:writer`],
            ['SCRIPT LOAD', SCRIPT],
            ['SCRIPT EXISTS', SCRIPT_HASH],
            ['EVALSHA', SCRIPT_HASH, 0],
        ],
        [
            !isFrom('3.0.0'),
            ['BRPOPLPUSH', key, key, blockSeconds],
            ['RPOPLPUSH', key, key],
            ['LRANGE', key, 0, 0],
        ],
        [isFrom('3.0.0'), ['EVAL', SCRIPT, 0]],
        // No client has the ID 0.
        [isFrom('3.7.0'), ['PING'], ['CLIENT ID'], ['CLIENT UNBLOCK', 0]],
        [
            isFrom('3.11.0'),
            ['GET', lock],
            ['PTTL', lock],
            ['PEXPIRE', key, 1],
            ['MGET', lock],
            ['BLMPOP', blockSeconds, 1, key, 'RIGHT'],
        ],
    ];

    return groups.flatMap(([isSent, ...commands]) => (isSent ? commands : []));
}

function isOlder(/** @type {string} */ version, /** @type {string} */ other) {
    return version.localeCompare(other, 'en', { numeric: true }) < 0;
}

module.exports = { findCoreVersion, isOlder, stockCommands };
