'use strict';

// Tests the `brokers` option with dnsmasq as the DNS server. Every call must be answered.

const { execFile } = require('node:child_process');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { promisify } = require('node:util');

const { describeHosts } = require('../../support/lan.js');

const TIMEOUT_MS = 180_000;
const SETUP = `ip link set lo up &&
    mount --bind "$TMPDIR/resolv.conf" /etc/resolv.conf &&
    exec "$@"`;

/** Runs a fixture in its own network and mount namespaces, and returns its output. */
async function runIsolated(setup, fixture, argument) {
    const TMPDIR = mkdtempSync(join(tmpdir(), 'imqueue-dns-'));
    const program = [
        process.execPath,
        require.resolve(`../../support/fixtures/${fixture}`),
        argument,
    ];

    writeFileSync(
        join(TMPDIR, 'resolv.conf'),
        'nameserver 127.0.0.1\noptions timeout:2 attempts:1\n',
    );
    writeFileSync(join(TMPDIR, 'hosts'), '');
    const { stdout } = await promisify(execFile)(
        'unshare',
        ['--net', '--mount', 'sh', '-c', setup, 'sh', ...program],
        {
            env: { ...process.env, TMPDIR },
            timeout: TIMEOUT_MS,
        },
    ).finally(() => rmSync(TMPDIR, { force: true, recursive: true }));

    return stdout;
}

describeHosts('a broker list with DNS names', () => {
    it.concurrent.each([
        [
            'adds new addresses, survives a DNS outage, and empties a removed broker',
            'dns+redis.test:6379',
        ],
        [
            "doesn't send the password to an address that's no longer in DNS",
            'dns+redis.test:6379 PASSWORD',
        ],
        [
            'reconnects during a DNS outage, and follows a name to its new address',
            'redis.test:6379',
        ],
    ])(
        '%s',
        async (_, entry) => {
            expect(await runIsolated(SETUP, 'dns-process.js', entry)).toMatch(/^answered: \d{2,}/);
        },
        TIMEOUT_MS + 5000,
    );

    it.concurrent.each(['default', 'safe'])(
        'fails no calls in a planned failover when DNS lags by 3 s: %s',
        async setting => {
            const setup = `mount --bind "$TMPDIR/hosts" /etc/hosts && ${SETUP}`;
            const result = JSON.parse(await runIsolated(setup, 'failover-process.js', setting));

            expect(result).toMatchObject({ answered: 720, errors: [] });
            // 3 s for DNS, up to 2.5 s until the next attempt, and some slack for a busy machine.
            expect(result.longestMs).toBeLessThan(8000);
        },
        TIMEOUT_MS + 5000,
    );
});
