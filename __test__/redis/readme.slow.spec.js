'use strict';

// Compiles and runs the README's service and client, unchanged, in a user's project. The JavaScript
// version that "Try it" runs must work with them.

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const { tmpdir } = require('node:os');
const { join, resolve } = require('node:path');
const { createInterface } = require('node:readline');

const { startFleet } = require('../../lib/testing/index.js');
const { reapOnExit } = require('../../lib/testing/reaper.js');
const { ROOT, readSource } = require('../support/repository.js');
const { runNode } = require('../support/run-node.js');
const { coreVersion } = require('../../harness/imqueue.js');
const { waitFor } = require('../../harness/wait.js');

const MODULES = resolve(process.env.IMQ_CORE_DIR || ROOT, 'node_modules');
const CODE_BLOCK = /^```ts\n(?<code>\/\/ (?<file>\w+\.ts)\n.*?)^```/gms;

/** The README targets rpc 3, but rpc 1.x uses legacy decorators. */
const isRpc1 = coreVersion.startsWith('2.');

jest.setTimeout(90_000);

describe("the README's example", () => {
    const children = [];
    let directory, fleet;

    const write = (file, text) => fs.writeFileSync(join(directory, file), text);
    const link = (target, name) => fs.symlinkSync(target, join(directory, 'node_modules', name));

    function start(file) {
        const child = spawn(process.execPath, ['--require', './port.cjs', file], {
            cwd: directory,
            stdio: ['ignore', 'pipe', 'pipe'],
        });

        child.exited = once(child, 'close').finally(reapOnExit({ pid: child.pid }));
        child.lines = [];
        child.errors = '';
        createInterface({ input: child.stdout }).on('line', line => child.lines.push(line));
        child.stderr.on('data', text => (child.errors += text));
        children.push(child);
        return child;
    }

    beforeAll(async () => {
        const compilerOptions = {
            emitDecoratorMetadata: isRpc1,
            experimentalDecorators: isRpc1,
            module: 'nodenext',
            // Our types must see the project's core, not the one in this checkout.
            paths: { '@imqueue/core': [join(MODULES, '@imqueue/core/index.d.ts')] },
            skipLibCheck: true,
            strict: true,
            target: 'es2023',
        };

        directory = fs.mkdtempSync(join(tmpdir(), 'imqueue-readme-'));
        fs.mkdirSync(join(directory, 'node_modules'));
        link(join(MODULES, '@imqueue'), '@imqueue');
        link(join(ROOT, 'node_modules', '@types'), '@types');
        link(ROOT, 'imqueue-udp-cluster');
        write('package.json', '{ "type": "module" }');
        write('tsconfig.json', JSON.stringify({ compilerOptions, include: ['*.ts'] }));
        fs.cpSync(join(ROOT, 'examples'), join(directory, 'examples'), { recursive: true });
        write('examples/package.json', '{ "type": "commonjs" }');
        const readme = readSource('README.md');

        for (const { groups } of readme.matchAll(CODE_BLOCK)) {
            write(groups.file, groups.code);
        }
        const tsc = [require.resolve('typescript/bin/tsc'), '--project', directory];

        expect(await runNode(tsc, { timeout: 80_000 })).toMatchObject({ code: 0, stdout: '' });
    });

    afterAll(() => fs.rmSync(directory, { recursive: true }));

    beforeEach(async () => {
        fleet = await startFleet({ brokers: 2 });
        // Change the default port, so that we don't join the developer's own fleet.
        write(
            'port.cjs',
            `require('imqueue-udp-cluster').DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS.port = ${fleet.port};`,
        );
    });

    afterEach(async () => {
        children.forEach(child => child.kill('SIGKILL'));
        await Promise.all(children.splice(0).map(child => child.exited));
        await fleet.stop();
    });

    it.each(['service.js', 'examples/service.js'])(
        'gets an answer from %s and exits, without warnings',
        async file => {
            const [service, client] = [start(file), start('client.js')];

            await waitFor(() => client.exitCode !== null, 20_000);
            expect(await client.exited).toEqual([0, null]);
            expect(client.lines).toContain('2 * 21 = 42');
            expect(service.errors + client.errors).toBe('');
        },
    );

    it('answers examples/client.js', async () => {
        start('service.js');
        const client = start('examples/client.js');

        await waitFor(() => client.lines.includes('2 * 21 = 42'), 20_000);
    });
});
