'use strict';

// A container at its process limit refuses new threads. Delivery has to recover once that passes.

const { execFileSync, fork } = require('node:child_process');
const { once } = require('node:events');

const { waitFor } = require('../../harness/wait.js');
const { withFleet } = require('../support/cli.js');
const { onLinux } = require('../support/skip-if.js');

/** The limit doesn't apply to root, so the child switches to this user. */
const USER = process.getuid?.() === 0 ? { gid: 65_534, uid: 65_534 } : {};

onLinux('needs prlimit', it)('resolves a name whose first lookup was refused a thread', () =>
    withFleet({ brokers: 1 }, async ({ brokers: [broker], keep }) => {
        const fixture = require.resolve('../support/fixtures/thread-limit-process.js');
        const child = fork(fixture, [broker.port, JSON.stringify(USER)], { silent: true });
        const prlimit = (...args) => execFileSync('prlimit', [`--pid=${child.pid}`, ...args], USER);

        keep({ close: () => child.kill('SIGKILL') });
        await once(child, 'message');
        const usualLimit = String(prlimit('--nproc', '--noheadings', '--output=SOFT')).trim();

        prlimit('--nproc=1:');
        child.send('send');
        const [warning] = await once(child, 'message');

        prlimit(`--nproc=${usualLimit}:`);
        await waitFor(async () => (await broker.call('LLEN', 'imq:Work')) === 10);
        expect(warning).toContain('no thread for the DNS lookup');
    }),
);
