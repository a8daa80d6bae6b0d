// @ts-check
'use strict';

const { once } = require('node:events');

/** Resolves when somebody ends the command, as with Ctrl+C. */
function interrupted() {
    return Promise.race(['SIGINT', 'SIGTERM', 'SIGHUP'].map(signal => once(process, signal)));
}

exports.interrupted = interrupted;
