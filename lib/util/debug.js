// @ts-check
'use strict';

// The debug log. `NODE_DEBUG=imqueue-udp-cluster` switches it on, and its lines go to stderr.
//
// Log decisions and changes of state, and nothing for each message that is sent or handled. Never
// pass a payload, a password, a token, a key, or a URL with a login. Pass values as arguments of
// a format string, so that no text is built while the log is off.
//
// The addon writes these lines together with those of the transport (src/debug_log.rs). We do not
// let `util.debuglog` write them: it uses `process.stderr`, where a closed pipe ends the process,
// and a full pipe keeps the process from ending.

const { writeSync } = require('node:fs');
const { debuglog, format } = require('node:util');

const isEnabled = debuglog('imqueue-udp-cluster').enabled;

/** Writes the few lines that come before the addon is loaded. */
let writeLine = (/** @type {string} */ line) => {
    try {
        writeSync(2, `IMQUEUE-UDP-CLUSTER ${process.pid}: ${new Date().toISOString()} ${line}\n`);
    } catch {
        // stderr is closed or full, which must not stop the service.
    }
};

/**
 * Writes a line to the debug log, if that log is on.
 *
 * @param {string} template - as for `util.format`
 * @param {unknown[]} values
 */
function debug(template, ...values) {
    if (isEnabled) {
        writeLine(format(template, ...values));
    }
}

/**
 * If the debug log is on, switches on the transport's lines, and lets the addon write all lines.
 *
 * @param {import('../native/load.js').Binding} binding
 */
function startNativeDebugLog(binding) {
    if (isEnabled) {
        binding.enableDebugLog();
        writeLine = binding.writeDebugLine;
        process.on('exit', () => binding.flushDebugLog());
    }
}

module.exports = { debug, startNativeDebugLog };
