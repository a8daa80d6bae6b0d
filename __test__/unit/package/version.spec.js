'use strict';

const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { version } = require('../../../package.json');
const { ROOT } = require('../../support/repository.js');

const CHART = 'deploy/helm/imqueue-fleet/Chart.yaml';
const FILES = [
    ...['package.json', 'package-lock.json', 'binding.js', 'npm', 'CHANGELOG.md'],
    ...['Cargo.toml', 'Cargo.lock', 'fuzz/Cargo.lock', CHART, 'scripts/version.js'],
];

const script = (root, ...args) =>
    spawnSync(process.execPath, [join(root, 'scripts/version.js'), ...args], { encoding: 'utf8' });

it('every file has the same version', () => {
    expect(script(ROOT, '--check', `v${version}`)).toMatchObject({
        stderr: '',
        stdout: `${version}\n`,
    });
});

it("commands in the docs don't hardcode a version, which would go stale", () => {
    const pattern = '(imqueue-udp-cluster-|imq-announcer[:_]|imqueue-(cli|redis):)[0-9]+\\.';
    const grep = spawnSync('grep', ['-rnE', pattern, 'README.md', 'docs', 'deploy'], {
        cwd: ROOT,
        encoding: 'utf8',
    });

    expect(grep).toMatchObject({ status: 1, stdout: '' });
});

describe('scripts/version.js', () => {
    let copy;

    const read = file => fs.readFileSync(join(copy, file), 'utf8');

    beforeEach(() => {
        copy = fs.mkdtempSync(join(tmpdir(), 'imqueue-version-'));
        FILES.forEach(file => fs.cpSync(join(ROOT, file), join(copy, file), { recursive: true }));
        fs.writeFileSync(join(copy, 'CHANGELOG.md'), '## [Unreleased]\n');
    });
    afterEach(() => fs.rmSync(copy, { recursive: true }));

    it('sets our version without touching any dependency', () => {
        const dependencies = () => Object.entries(JSON.parse(read('package-lock.json')).packages);
        const before = dependencies().slice(1);

        expect(script(copy, '98.7.6-rc.1').stdout).toBe('98.7.6-rc.1\n');
        expect(dependencies().slice(1)).toEqual(before);
        expect(read('CHANGELOG.md')).toBe('## [Unreleased]\n');
        for (const file of ['binding.js', CHART]) {
            expect(read(file)).not.toContain(version);
        }

        script(copy, '98.7.6');
        expect(spawnSync('grep', ['-rF', '98.7.6-rc', copy]).status).toBe(1);
    });

    it('dates each stable version once, and keeps a section for the next one', () => {
        fs.appendFileSync(join(copy, 'CHANGELOG.md'), '\n- A fix.\n');
        ['98.7.6', '98.7.6', '98.7.7'].forEach(stable => script(copy, stable));

        expect(read('CHANGELOG.md').replaceAll(/\d{4}-\d\d-\d\d/g, 'DATE')).toBe(
            '## [Unreleased]\n\n## [98.7.7] - DATE\n\n## [98.7.6] - DATE\n\n- A fix.\n',
        );
    });

    it('changes nothing if the changelog has no section to date', () => {
        fs.writeFileSync(join(copy, 'CHANGELOG.md'), '# Changelog\n');

        expect(script(copy, '98.7.6')).toMatchObject({
            status: 1,
            stderr: expect.stringContaining('no "## [Unreleased]" section'),
        });
        expect(script(copy, '--check').stdout).toBe(`${version}\n`);
    });

    it.each(['binding.js', 'Cargo.toml', 'npm/darwin-x64/package.json', CHART])(
        'fails --check if %s has a different version',
        file => {
            fs.writeFileSync(join(copy, file), read(file).replace(version, '98.7.6'));

            expect(script(copy, '--check')).toMatchObject({
                status: 1,
                stderr: `version: ${file} has 98.7.6, but package.json has ${version}\n`,
            });
        },
    );

    it("fails --check if the tag doesn't match", () => {
        expect(script(copy, '--check', 'v0.0.0').stderr).toContain('the tag is v0.0.0');
    });

    it.each(['v1.2.3', '1.2', '1.02.3', '1.2.3+4', '1.2.3-rc.01', ''])(
        'rejects the version "%s"',
        bad => {
            expect(script(copy, bad).stderr).toContain(`got "${bad}"`);
            expect(script(copy, '--check').stdout).toBe(`${version}\n`);
        },
    );
});
