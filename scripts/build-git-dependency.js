'use strict';

// Builds the addon if npm is installing this package from a git URL. npm clones the repository,
// runs `npm install` in the clone, and packs the result. A checkout's `npm install` runs this
// script too, and must not compile.
//
// This is a `postprepare` script, because npm 11 and 12 warn about a `prepare` script whenever they
// install our tarball, although they don't run it.

const { spawnSync } = require('node:child_process');

// npm only sets this variable for the install in its clone.
if ('_PACOTE_NO_PREPARE_' in process.env) {
    process.exitCode = spawnSync('npm run build', { shell: true, stdio: 'inherit' }).status ?? 1;
}
