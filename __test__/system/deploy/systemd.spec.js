'use strict';

const { spawnSync } = require('node:child_process');
const { join } = require('node:path');

const { ROOT } = require('../../support/repository.js');
const { noProgram, skipIf } = require('../../support/skip-if.js');

/** systemd rates exposure from 0 to 10, but takes the threshold in tenths. */
const MAX_EXPOSURE = 20;

skipIf(noProgram('systemd-analyze'), it)('sandboxes the sidecar in the Debian package', () => {
    const unit = join(ROOT, 'deploy/debian/imq-announcer.service');
    const args = ['security', '--offline=true', `--threshold=${MAX_EXPOSURE}`, unit];

    expect(spawnSync('systemd-analyze', args, { encoding: 'utf8' })).toMatchObject({
        status: 0,
        stdout: expect.stringContaining('Overall exposure level'),
    });
});
