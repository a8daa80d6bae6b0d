'use strict';

// The option `brokers`, with dnsmasq as the DNS server. Each call has to be answered.

const { execFile } = require('node:child_process');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { promisify } = require('node:util');

const { describeHosts } = require('../helpers/lan.js');

const TIMEOUT_MS = 180_000;
const SETUP =
    'ip link set lo up && mount --bind "$TMPDIR/resolv.conf" /etc/resolv.conf && exec "$@"';

describeHosts('a list with names', () => {
    it.concurrent.each([
        [
            'add addresses, survive an outage of the DNS, and empty a removed one',
            'dns+redis.test:6379',
        ],
        ['reconnect during an outage of the DNS, and follow a name that moves', 'redis.test:6379'],
    ])(
        'should %s',
        async (_, entry) => {
            const TMPDIR = mkdtempSync(join(tmpdir(), 'imqueue-dns-'));
            const program = [
                process.execPath,
                require.resolve('../fixtures/dns-process.js'),
                entry,
            ];

            writeFileSync(
                join(TMPDIR, 'resolv.conf'),
                'nameserver 127.0.0.1\noptions timeout:2 attempts:1\n',
            );
            const { stdout } = await promisify(execFile)(
                'unshare',
                ['--net', '--mount', 'sh', '-c', SETUP, 'sh', ...program],
                {
                    env: { ...process.env, TMPDIR },
                    timeout: TIMEOUT_MS,
                },
            ).finally(() => rmSync(TMPDIR, { force: true, recursive: true }));

            expect(stdout).toMatch(/^answered: \d{2,}/);
        },
        TIMEOUT_MS + 5000,
    );
});
