'use strict';

// Installs the package into a fresh Debian system, bootstrapped from this host's apt mirror.

const { execFileSync } = require('node:child_process');
const { copyFileSync, mkdtempSync, rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { ROOT } = require('../../support/repository.js');
const { noNamespaces, noProgram, skipIf } = require('../../support/skip-if.js');

const run = (program, ...args) =>
    execFileSync(program, args, { cwd: ROOT, encoding: 'utf8', stdio: 'pipe' }).trim();

const reasonToSkip = noNamespaces('mount') || noProgram('cargo-deb') || noProgram('debootstrap');

skipIf(reasonToSkip, describe)('the Debian package', () => {
    let root;
    const inside = script =>
        run(
            'unshare',
            '--net',
            '--pid',
            '--fork',
            `--root=${root}`,
            '--mount-proc',
            'env',
            '-i',
            'PATH=/usr/sbin:/usr/bin',
            'sh',
            '-ec',
            script,
        );

    beforeAll(() => {
        const suite = run('sh', '-c', '. /etc/os-release && echo $VERSION_CODENAME');
        const [source] = run(
            'apt-get',
            'indextargets',
            '--format=$(REPO_URI)',
            `Codename: ${suite}`,
            'Origin: Debian',
        ).split('\n');

        root = mkdtempSync(join(tmpdir(), 'imqueue-debian-'));
        copyFileSync(run('npm', 'run', '--silent', 'build:deb'), join(root, 'package.deb'));
        run(
            'unshare',
            '--mount',
            'debootstrap',
            '--variant=minbase',
            '--include=redis-server,systemd',
            suite,
            root,
            source,
        );
        inside('chmod 755 /; dpkg --install package.deb');
    }, 600_000);

    afterAll(() => rmSync(root, { recursive: true }));

    it('installs valid systemd units', () => {
        expect(
            inside(
                'systemd-analyze verify --man=no imq-announcer.service redis-server.service 2>&1',
            ),
        ).toBe('');
    });

    it('installs a man page and the drain drop-in', () => {
        inside('gzip --test /usr/share/man/man1/imq-announcer.1.gz');
        expect(
            inside('SYSTEMD_LOG_LEVEL=debug systemd-analyze verify --man=no redis-server.service'),
        ).toContain('imq-announcer drain --stopping');
    });

    it.each(['$ANNOUNCE', 'drain --stopping'])(
        'ships working default settings for imq-announcer %s',
        command => {
            const config = inside(`
            mkdir -p /etc/imqueue; echo a-secret-of-this-fleet | tee /etc/imqueue/keys >/etc/imqueue/password
            set -a; . /etc/default/imq-announcer; imq-announcer ${command} --print-config`);

            expect(config).toContain('/etc/imqueue/keys');
        },
    );

    it("doesn't modify redis.conf, and leaves nothing behind when purged", () => {
        expect(inside('dpkg --verify redis-server')).toBe('');
        inside('systemctl enable imq-announcer; dpkg --purge imq-announcer');
        expect(inside('find /etc /usr /var -name "imq-announcer*" -o -name drain.conf')).toBe('');
    });
});
