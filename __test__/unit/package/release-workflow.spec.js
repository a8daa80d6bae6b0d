'use strict';

// The release workflow can only run on GitHub, so these tests read it. zizmor checks the rest.

const { execFileSync, spawnSync } = require('node:child_process');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { parse } = require('yaml');

const { ROOT, readSource } = require('../../support/repository.js');

const { jobs } = parse(readSource('.github/workflows/release.yml'));

describe('the release workflow', () => {
    it('only grants write permissions to jobs in the protected environment', () => {
        const writers = Object.values(jobs).filter(({ permissions = {} }) =>
            Object.values(permissions).includes('write'),
        );

        expect(new Set(writers.map(job => job.environment))).toEqual(new Set(['release']));
    });

    it('only runs the tests in a rehearsal, since they install unpinned packages', () => {
        const callers = Object.values(jobs).filter(job => job.uses);

        expect(new Set(callers.map(job => job.if))).toEqual(
            new Set(["github.event_name != 'push'"]),
        );
    });

    it('only publishes to npm after the checks have passed and the images are pushed', () => {
        expect(jobs.registry.if).toBe("github.event_name == 'push'");
        expect(jobs.registry.needs).toEqual(
            expect.arrayContaining(['access', 'rehearsed', 'calls']),
        );
        expect(jobs.npm.needs).toContain('registry');
    });

    it('is blocked by the tests on the latest core, which get no secrets', () => {
        const { redis } = parse(readSource(jobs['core-3'].uses)).jobs;

        expect(redis.strategy.matrix.include.map(({ core }) => core)).toContain('latest');
        expect(redis['continue-on-error']).toMatch(/&& github.event_name == 'pull_request' }}$/);
        expect(jobs['core-3'].secrets).toBeUndefined();
    });

    it('rehearses every part of .ci/run', () => {
        const { gate } = parse(readSource(jobs.tests.uses)).jobs;

        expect(gate.strategy.matrix.part).toEqual(readSource('.ci/run').match(/(?<=^part_)\w+/gm));
        expect(jobs.tests.with).toEqual({ release: true });
    });

    it.each([
        ['accepts', 'example.com/my-team', 'public', /^$/],
        ['accepts', 'example.com:5000/team/sub_group', 'public', /^$/],
        ['rejects', 'example.com/Team', 'public', /REGISTRY/],
        ['rejects', 'example.com/team/', 'public', /REGISTRY/],
        ['rejects', 'https://example.com/team', 'public', /REGISTRY/],
        ['rejects', '', 'public', /REGISTRY/],
        ['rejects', 'example.com/team', 'private', /public repository/],
    ])('%s the registry "%s" for a %s repository', (result, REGISTRY, VISIBILITY, output) => {
        const { run } = jobs.access.steps.find(step => step.env?.VISIBILITY);
        const { status, stdout } = spawnSync('bash', ['-ec', run], {
            env: { REGISTRY, VISIBILITY },
        });

        expect(String(stdout)).toMatch(output);
        expect(status).toBe(result === 'accepts' ? 0 : 1);
    });

    it.each(['npm', 'registry', 'github'])(
        'verifies the artifacts that the %s job downloads',
        name => {
            const { steps } = jobs[name];
            const lastDownload = steps.findLastIndex(step =>
                step.uses?.includes('download-artifact'),
            );

            expect(steps[lastDownload + 1].run).toBe('node scripts/digests.js check artifacts');
        },
    );

    it.each(['registry', 'github'])('attests what the %s job publishes', name => {
        expect(jobs[name].steps.map(step => step.uses)).toContainEqual(
            expect.stringMatching(/^actions\/attest@[\da-f]{40}$/),
        );
    });
});

describe('scripts/digests.js', () => {
    const script = join(ROOT, 'scripts/digests.js');

    it.each([
        ['accepts unchanged files', () => {}, 0],
        ['rejects a replaced file', folder => writeFileSync(join(folder, 'b'), 'forged'), 1],
        ['rejects an added file', folder => writeFileSync(join(folder, 'c'), 'c'), 1],
        ['rejects a missing file', folder => rmSync(join(folder, 'b')), 1],
    ])('%s', (_, change, status) => {
        const folder = mkdtempSync(join(tmpdir(), 'imqueue-digests-'));
        const outputs = ['b', 'a'].map(name => {
            writeFileSync(join(folder, name), name);
            const line = execFileSync('node', [script, 'record', name, join(folder, name)]);

            return String(line).trim().replace(`${name}=`, '');
        });
        const env = { ...process.env, DIGESTS: JSON.stringify({ ...outputs }, null, 2) };

        change(folder);
        expect(spawnSync('node', [script, 'check', folder], { env })).toMatchObject({ status });
    });
});
