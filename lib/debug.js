// @ts-check
'use strict';

// The debug log. `NODE_DEBUG=imqueue-udp-cluster` switches it on, and Node.js writes it to stderr.
// The transport adds the lines about connections, leases and retries (src/debug_log.rs).
//
// Log decisions and changes of state, and nothing for each message that is sent or handled. Never
// pass a payload, a password, a token, a key, or a URL with a login. Pass values as arguments of
// a format string, so that no text is built while the log is off.

const { debuglog } = require('node:util');

exports.debug = debuglog('imqueue-udp-cluster');
