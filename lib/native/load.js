'use strict';

// Loads the native addon, and explains what to do if that fails.

const { readFileSync } = require('node:fs');
const { inspect } = require('node:util');

const { version } = require('../../package.json');
const { startNativeDebugLog } = require('../util/debug.js');
const { withErrorCode } = require('../util/codes.js');

/** @typedef {typeof import('../../binding.js')} Binding */

/** @type {Binding | undefined} */
let binding;

/**
 * Returns the native binding. It's loaded on first use, so that the package can be imported on any
 * platform.
 *
 * @returns {Binding}
 * @throws {Error} with code `ERR_NATIVE_BINDING` if loading fails. The next call tries again
 */
function loadBinding() {
    if (!binding) {
        binding = checkVersion(findBinding());
        startNativeDebugLog(binding);
    }
    return binding;
}

/** A binary from another version might load fine but crash the process later. */
function checkVersion(/** @type {Binding} */ found) {
    if (found.VERSION === version) {
        return found;
    }
    throw bindingError(
        `imqueue-udp-cluster ${version} found a native binary of version ${found.VERSION}.` +
            ` Reinstall imqueue-udp-cluster@${version}.` +
            ` If you built the binary yourself, rebuild it from version ${version}.`,
    );
}

/** @returns {Binding} */
function findBinding() {
    try {
        const found = requireBinding();
        // Some bundlers replace the binary with its path.
        if (typeof found !== 'object') {
            throw new TypeError(`this is not a native binary: ${inspect(found)}`);
        }
        return found;
    } catch (error) {
        throw bindingError(explain(error), { cause: error });
    }
}

/**
 * Loads the binary through `binding.js`, which the napi CLI generates and bundlers understand.
 *
 * `binding.js` needs to know whether the C library is musl. If it can't read `ldd`, as in a minimal
 * image or under `--permission`, it asks Node.js for a diagnostic report. That does a reverse
 * lookup on every connected peer, which can block for minutes. To avoid it, we briefly replace
 * `process.report` with a stub that only answers the musl question.
 */
function requireBinding() {
    const original = Object.getOwnPropertyDescriptor(process, 'report') ?? {};
    const sharedObjects = isMusl() ? ['ld-musl-'] : [];

    // Deno doesn't let us redefine this. `Reflect` fails silently where `Object` would throw.
    Reflect.defineProperty(process, 'report', {
        configurable: true,
        value: { getReport: () => ({ sharedObjects }) },
    });
    try {
        return require('../../binding.js');
    } finally {
        Reflect.defineProperty(process, 'report', original);
    }
}

/** Returns the binary's platform suffix, such as `linux-x64-musl`. */
function platform() {
    const { arch, platform: system } = process;
    /** @type {Record<string, string>} */
    const libraries = { linux: isMusl() ? '-musl' : '-gnu', win32: '-msvc' };

    return `${system}-${arch}${libraries[system] ?? ''}`;
}

/**
 * Whether this process uses musl, as on Alpine Linux, where a glibc binary may load but then crash.
 */
function isMusl() {
    if (process.platform !== 'linux') {
        return false;
    }
    try {
        return readFileSync('/proc/self/maps', 'utf8').includes('ld-musl-');
    } catch {
        // `--permission` blocks this file, and a sandbox may not have /proc.
        return librariesOfReport().some(library => library.includes('ld-musl-'));
    }
}

/**
 * Lists the process's shared libraries using a diagnostic report. That's slow, so it's a last
 * resort. `excludeNetwork` skips the reverse lookups of connected peers.
 *
 * @returns {string[]}
 */
function librariesOfReport() {
    // @types/node doesn't declare `excludeNetwork` or the report's fields.
    const report = /** @type {any} */ (process.report);
    const { excludeNetwork } = report;

    report.excludeNetwork = true;
    try {
        return report.getReport().sharedObjects;
    } finally {
        report.excludeNetwork = excludeNetwork;
    }
}

function explain(/** @type {unknown} */ error) {
    return [
        `imqueue-udp-cluster cannot load its native binary with Node.js ${process.version}:`,
        ...reasonsOf(error).map(reason => `  - ${reason}`),
        `It needs the file imqueue-udp-cluster.${platform()}.node, version ${version}.`,
        'Things to check:',
        '  - Did you install a tarball? It only contains the binaries that were built before' +
            ' `npm pack`, and Alpine needs its own. Build the missing one from source (needs' +
            ' Rust 1.100 or newer) and pack again. See docs/install.md.',
        '  - Did you install from a git URL? That only builds the binary with npm, and not with' +
            ' ignore-scripts. Clone the repository, run `npm install --include=dev && npm run' +
            ' build && npm pack`, and install that tarball instead.',
        '  - Did you install from a registry? Reinstall without --omit=optional or --no-optional.',
        "  - Was package-lock.json regenerated? npm 10 can leave out other platforms' packages." +
            ' Delete package-lock.json and node_modules, and install again.',
        '  - Did you copy node_modules from another platform, or into a container? Install' +
            ' on the platform that runs it.',
        '  - Is Node.js running with --permission? Add --allow-addons.',
        '  - Are you using a bundler? Have it copy .node files (esbuild: --loader:.node=copy), ' +
            'or leave this package out of the bundle.',
        '  - Is the binary somewhere else? Set NAPI_RS_NATIVE_LIBRARY_PATH to its absolute path.',
    ].join('\n');
}

/**
 * Lists why each attempt to load the binary failed. `binding.js` chains those errors as causes.
 *
 * We leave out three that would be misleading: the top-level message, which is often wrong; the
 * WebAssembly attempt, since we don't ship a WebAssembly build; and the missing platform package,
 * which a tarball install doesn't use.
 */
function reasonsOf(/** @type {any} */ error) {
    const reasons = [];
    for (let next = error; next; next = next.cause) {
        reasons.unshift(String(next.message ?? next).split('\n')[0]);
    }
    return reasons.filter(
        reason => !/^Cannot find (native binding|module 'imqueue-udp-cluster-)|wasi/i.test(reason),
    );
}

/**
 * @param {string} message
 * @param {ErrorOptions} [options]
 */
function bindingError(message, options) {
    return withErrorCode(new Error(message, options), 'ERR_NATIVE_BINDING');
}

exports.loadBinding = loadBinding;
