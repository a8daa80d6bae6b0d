'use strict';

const { spawnSync } = require('node:child_process');

const LINUX = process.platform === 'linux';

/**
 * Returns `declare`, which is `describe`, `it` or `test`. If there is a reason to skip, the result
 * skips its tests, and adds the reason to the title. It also has `each`.
 */
function skipIf(reason, declare) {
    if (!reason) {
        return declare;
    }
    const withReason =
        skip =>
        (title, ...more) =>
            skip(`${title} (${reason})`, ...more);

    return Object.assign(withReason(declare.skip), {
        each: table => withReason(declare.skip.each(table)),
    });
}

/** The same for tests that need Linux for this reason. */
function onLinux(reason, declare) {
    return skipIf(!LINUX && reason, declare);
}

/** The reason why this process cannot make namespaces of a kind, or false. */
function noNamespaces(kind) {
    return !(LINUX && process.getuid() === 0) && `${kind} namespaces need root on Linux`;
}

/** The path of a program, or nothing if the PATH does not have it. */
function which(name) {
    return spawnSync('sh', ['-c', `command -v ${name}`])
        .stdout?.toString()
        .trim();
}

/** The reason why this process cannot run a program, or false. */
function noProgram(name) {
    return !which(name) && `needs ${name}`;
}

module.exports = { noNamespaces, noProgram, onLinux, skipIf, which };
