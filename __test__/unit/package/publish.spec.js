'use strict';

// Runs the publishing script against a fake npm. packaging/release.spec.js covers the rest of a
// release, with the real npm client.

const { cpSync, existsSync, mkdirSync, readdirSync, symlinkSync } = require('node:fs');
const { delimiter, join } = require('node:path');

const { name, version } = require('../../../package.json');
const { Project } = require('../../support/project.js');
const { ROOT } = require('../../support/repository.js');
const { runNode } = require('../../support/run-node.js');

const HELD = `${name}-linux-arm64-musl`;
const SCRIPT = 'scripts/publish-npm.js';
/** The files that the script needs, other than the docs. */
const CHECKOUT = ['LICENSE', 'THIRD-PARTY-NOTICES.txt', 'npm', 'package.json', SCRIPT];

let checkout, job;

const isMainPublished = () => existsSync(join(job.directory, name));
const publish = (env, argument = job.directory) =>
    runNode([join(checkout.directory, SCRIPT), argument], {
        env: {
            GITHUB_SHA: 'first',
            HELD,
            NPM_SCOPE: '',
            NPM_WAIT_SECONDS: '0',
            PATH: job.directory + delimiter + process.env.PATH,
            REPOSITORY_URL: 'https://example.com/owner/repository',
            STORE: job.directory,
            ...env,
        },
    });

beforeEach(() => {
    [checkout, job] = [new Project(), new Project()];
    CHECKOUT.forEach(file =>
        cpSync(join(ROOT, file), join(checkout.directory, file), { recursive: true }),
    );
    mkdirSync(join(checkout.directory, 'docs'));
    ['README.md', 'docs/install.md'].forEach(file => checkout.write(file, `npm add ${name}`));
    symlinkSync(join(ROOT, '__test__/support/fixtures/slow-npm.sh'), join(job.directory, 'npm'));
    readdirSync(join(ROOT, 'npm')).forEach(platform => job.write(`${name}.${platform}.node`, ''));
});

afterEach(() => [checkout, job].forEach(project => project.remove()));

it.each([
    ['README.md', "The package isn't on npm yet."],
    ['README.md', `npm add ./${name}-*.tgz`],
    ['docs/install.md', "The package isn't on npm yet."],
])('publishes nothing while %s says "%s"', async (file, line) => {
    const refusal = { code: 1, stderr: expect.stringContaining(`at ${file}:2.`) };
    const before = readdirSync(job.directory);

    checkout.write(file, `# Title\n${line}\n`);
    expect(await publish({}, '--check')).toMatchObject(refusal);
    expect(await publish({ IS_BRIEF: '1' })).toMatchObject(refusal);
    expect(readdirSync(job.directory)).toEqual(before);
});

describe('publishing while the registry holds back a platform package', () => {
    it('waits for the held package, then publishes the main one', async () => {
        expect(await publish({ IS_BRIEF: '1', NPM_WAIT_SECONDS: '15' })).toMatchObject({
            code: 0,
            stderr: expect.stringContaining(`waiting for the registry to serve ${HELD}`),
        });
        expect(isMainPublished()).toBe(true);
    });

    it('times out without publishing the main package, and finishes on a rerun', async () => {
        expect(await publish()).toMatchObject({ code: 1, stderr: expect.stringContaining(HELD) });
        expect(isMainPublished()).toBe(false);

        expect(await publish({ IS_BRIEF: '1' })).toMatchObject({
            code: 0,
            stdout: expect.stringContaining(`pending ${HELD}`),
        });
        expect(isMainPublished()).toBe(true);
    });

    it('stops if the held package turns out to be from another commit', async () => {
        job.write(HELD, JSON.stringify({ gitHead: 'other', version }));

        expect(await publish({ IS_BRIEF: '1' })).toMatchObject({
            code: 1,
            stderr: expect.stringContaining('is from another commit'),
        });
        expect(isMainPublished()).toBe(false);
    });
});
