'use strict';

// Pastes the README's example into an empty folder, and adds nothing to it. The packages come from
// a local registry. The README needs rpc 3, so without `IMQ_CORE_DIR`, that registry has a
// stand-in.

const { copyFileSync, rmSync } = require('node:fs');
const { join } = require('node:path');

const imqueue = require('../../../harness/imqueue.js');
const { LoggedProcess } = require('../../support/logged-process.js');
const { Project } = require('../../support/project.js');
const { ROOT, readSource } = require('../../support/repository.js');
const { Registry } = require('./registry.js');

const FRAMEWORK = ['@imqueue/core', '@imqueue/rpc'];
const HAS_RPC_3 = !imqueue.coreVersion.startsWith('2.');

const [, example] = readSource('README.md').split(/^## /m);
const blocks = language =>
    example.match(new RegExp(`(?<=^\`{3}${language}\n).*?(?=\n\`{3})`, 'gms'));
const [setUp, tryIt] = blocks('sh');
const [dev, service, client] = tryIt.split('\n');

const [owner, user] = [new Project(), new Project()];
const registry = new Registry();
const terminals = [];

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
function openTerminal(command) {
    const line = ['setsid', 'sh', '-c', `cd "$0" && ${command}`, user.directory];
    const terminal = new LoggedProcess(line, { env: user.env });

    terminals.push(terminal);
    return terminal;
}

jest.setTimeout(600_000);

beforeAll(async () => {
    await registry.start(FRAMEWORK);
    registry.connect(owner, registry.token);
    await publish(ROOT);
    await (HAS_RPC_3
        ? Promise.all(FRAMEWORK.map(name => publish(join(imqueue.directory, 'node_modules', name))))
        : publishStandIn());

    user.env = owner.env;
    rmSync(join(user.directory, 'package.json'));
    await user.run('sh', '-ec', setUp);
    blocks('ts').forEach(code => user.write(/^\/\/ (.*)/.exec(code)[1], code));
});

afterAll(async () => {
    for (const terminal of terminals.filter(({ isRunning }) => isRunning).toReversed()) {
        process.kill(-terminal.pid, 'SIGINT');
        await terminal.exited;
    }
    await registry.stop();
    [owner, user].forEach(project => project.remove());
});

it("the README's example prints its answer and exits, without warnings", async () => {
    const [dashboard] = /http:[^`]+/.exec(example);

    await openTerminal(dev).logged(dashboard, 60_000);
    const callee = openTerminal(service);

    await callee.logged('first broker found', 60_000);
    const caller = openTerminal(client);

    await caller.logged(client.split('# prints ')[1], 60_000);
    expect(await caller.exited).toMatchObject({ code: 0 });
    expect(callee.log + caller.log).not.toMatch(/warn|error|\[\w+\]$/im);
});

if (HAS_RPC_3) {
    it("the README's example has no type errors", async () => {
        const flags = '--noEmit --strict --skipLibCheck --module nodenext'.split(' ');
        const tsc = [require.resolve('typescript/bin/tsc'), ...flags, '--types', 'node'];
        const typeRoots = ['--typeRoots', join(ROOT, 'node_modules/@types')];

        expect(await user.run('node', ...tsc, ...typeRoots, 'service.ts', 'client.ts')).toBe('');
    });
}
