'use strict';

// The debug log, written to stderr when `NODE_DEBUG=imqueue-udp-cluster` is set.
//
// Log decisions and state changes, not individual messages. Never log payloads, passwords, tokens,
// keys or URLs with credentials. Pass values as format arguments, so that no strings are built
// while logging is off.
//
// The addon writes these lines along with the transport's (src/debug_log.rs). We avoid writing
// through `util.debuglog` because it uses `process.stderr`, where a closed pipe kills the process
// and a full one keeps it from exiting.

const { writeSync } = require('node:fs');
const { debuglog, format } = require('node:util');

const { oneLine } = require('./logger.js');

const isEnabled = debuglog('imqueue-udp-cluster').enabled;

/** Replaced by the addon's writer as soon as that's loaded. */
let writeLine = (/** @type {string} */ line) => {
    try {
        writeSync(2, `IMQUEUE-UDP-CLUSTER ${process.pid}: ${new Date().toISOString()} ${line}\n`);
    } catch {
        // A closed or full stderr mustn't crash the service.
    }
};

/**
 * Writes a line to the debug log, if it's enabled.
 *
 * @param {string} template - a `util.format` string
 * @param {unknown[]} values
 */
function debug(template, ...values) {
    if (isEnabled) {
        writeLine(oneLine(format(template, ...values), Infinity));
    }
}

/**
 * If the debug log is enabled, turns on the transport's output and sends our own lines through the
 * addon too.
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
