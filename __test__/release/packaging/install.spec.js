'use strict';

// Pastes the examples and the project from docs/install.md, and adds nothing to them. The other
// packages come from a local registry. The project needs rpc 3, so without `IMQ_CORE_DIR`, that
// registry has a stand-in.

const { copyFileSync, writeFileSync } = require('node:fs');
const { join } = require('node:path');

const imqueue = require('../../../harness/imqueue.js');
const { LoggedProcess } = require('../../support/logged-process.js');
const { Project } = require('../../support/project.js');
const { ROOT, readSource } = require('../../support/repository.js');
const { TSC } = require('../../support/typescript.js');
const { Registry } = require('./registry.js');

const FRAMEWORK = ['@imqueue/core', '@imqueue/rpc'];
const HAS_RPC_3 = !imqueue.coreVersion.startsWith('2.');
const WARNING = /warn|error|\[\w+\]$/im;

/** Returns the code blocks in a section of the page. */
function blocks(title, language) {
    const section = page.split(/^## /m).find(text => text.startsWith(title));

    return section.match(new RegExp(`(?<=^\`{3}${language}\n).*?(?=\n\`{3})`, 'gms'));
}

const page = readSource('docs/install.md');
const [dev, ...examples] = blocks('A service and a client', 'sh')[0].split('\n');
const [setUp, tryIt] = blocks('Your own project', 'sh');

const [owner, user] = [new Project(), new Project()];
const registry = new Registry();
const terminals = [];
let project;

async function publish(folder) {
    const tarball = await owner.run('npm', 'pack', '--silent', folder);

    await owner.run('npm', 'publish', '--tag=latest', `./${tarball}`);
}

function publishStandIn() {
    const manifest = { name: '@imqueue/rpc', version: '3.0.0', files: [], main: 'index.mjs' };

    owner.write(
        'package.json',
        JSON.stringify({ ...manifest, rpcPath: require.resolve('@imqueue/rpc') }),
    );
    copyFileSync(
        require.resolve('../../support/fixtures/rpc-3-stand-in.mjs'),
        join(owner.directory, 'index.mjs'),
    );
    return publish('.');
}

/** Runs a command in its own process group, so that we can interrupt it the way Ctrl+C does. */
function openTerminal(directory, command) {
    const line = ['setsid', 'sh', '-c', `cd "$0" && ${command}`, directory];
    const terminal = new LoggedProcess(line, { env: user.env });

    terminals.push(terminal);
    return terminal;
}

async function interrupt(terminal) {
    if (terminal.isRunning) {
        process.kill(-terminal.pid, 'SIGINT');
        await terminal.exited;
    }
}

/** Starts a service and then its client, and resolves once the client has printed its answer. */
async function call(directory, [service, client]) {
    const callee = openTerminal(directory, service);

    await callee.logged('first broker found', 60_000);
    const caller = openTerminal(directory, client);

    await caller.logged(/# prints (.*\d)/.exec(client)[1], 60_000);
    return { callee, caller };
}

jest.setTimeout(600_000);

beforeAll(async () => {
    await registry.start(FRAMEWORK);
    registry.connect(owner, registry.token);
    await (HAS_RPC_3
        ? Promise.all(FRAMEWORK.map(name => publish(join(imqueue.directory, 'node_modules', name))))
        : publishStandIn());
    if (!page.includes("isn't on npm yet")) {
        await publish(ROOT);
    }

    // The commands create a folder next to the checkout, so give them a copy of it.
    user.env = owner.env;
    await user.run('tar', '-xzf', await user.run('npm', 'pack', '--silent', ROOT));
    project = (await user.run('sh', '-ec', `cd package\n${setUp}\npwd`)).split('\n').at(-1);
    for (const code of blocks('Your own project', 'ts')) {
        writeFileSync(join(project, /^\/\/ (.*)/.exec(code)[1]), code);
    }
    await openTerminal(ROOT, dev).logged(/http:\/\/127[^`]+/.exec(page)[0], 60_000);
});

afterAll(async () => {
    for (const terminal of terminals.toReversed()) {
        await interrupt(terminal);
    }
    await registry.stop();
    [owner, user].forEach(folder => folder.remove());
});

it('the examples run from a checkout, without warnings', async () => {
    const { callee, caller } = await call(ROOT, examples);
    const log = callee.log + caller.log;

    await Promise.all([caller, callee].map(interrupt));
    expect(log).not.toMatch(WARNING);
});

it('the project prints its answer and exits, without warnings', async () => {
    const { callee, caller } = await call(project, tryIt.split('\n'));

    expect(await caller.exited).toMatchObject({ code: 0 });
    expect(callee.log + caller.log).not.toMatch(WARNING);
});

if (HAS_RPC_3) {
    it('the project has no type errors', async () => {
        const flags = '--noEmit --strict --skipLibCheck --module nodenext'.split(' ');
        const tsc = [TSC, ...flags, '--types', 'node'];
        const typeRoots = ['--typeRoots', join(ROOT, 'node_modules/@types')];

        const files = ['service.ts', 'client.ts'].map(file => join(project, file));

        expect(await user.run('node', ...tsc, ...typeRoots, ...files)).toBe('');
    });
}
