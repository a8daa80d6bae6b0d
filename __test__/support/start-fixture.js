'use strict';

const { join } = require('node:path');

const { CommandProcess } = require('../../harness/command-process.js');

/** Fixtures reply right away, so a call that takes this long means the process is stuck. */
const CALL_TIMEOUT_MS = 10_000;

/** Starts a script from `fixtures/`. See `CommandProcess` for `settings` and `options`. */
function startFixture(script, settings, options) {
    const file = join(__dirname, 'fixtures', script);

    return new CommandProcess(file, settings, { callTimeout: CALL_TIMEOUT_MS, ...options });
}

module.exports = { startFixture };
