'use strict';

const { spawnSync } = require('node:child_process');

const LINUX = process.platform === 'linux';

/**
 * Wraps `describe`, `it` or `test` so that it skips if `reason` is truthy, and appends the reason
 * to the title. The result also supports `each`.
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

/** Like {@link skipIf}, but skips on every platform except Linux. */
function onLinux(reason, declare) {
    return skipIf(!LINUX && reason, declare);
}

/** Returns a reason to skip if this process can't create namespaces, or `false` if it can. */
function noNamespaces(kind) {
    return !(LINUX && process.getuid() === 0) && `${kind} namespaces need root on Linux`;
}

/** Returns a program's path, or a falsy value if it isn't on the PATH. */
function which(name) {
    return spawnSync('sh', ['-c', `command -v ${name}`])
        .stdout?.toString()
        .trim();
}

/** Returns a reason to skip if a program isn't installed, or `false` if it is. */
function noProgram(name) {
    return !which(name) && `needs ${name}`;
}

module.exports = { noNamespaces, noProgram, onLinux, skipIf, which };
