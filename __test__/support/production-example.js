'use strict';

const fs = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const { coreVersion, directory: coreDirectory } = require('../../harness/imqueue.js');
const { ROOT, readSource } = require('./repository.js');
const { runNode } = require('./run-node.js');
const { TSC } = require('./typescript.js');

const EXAMPLE = join(ROOT, 'examples', 'production');
const MODULES = join(coreDirectory, 'node_modules');

const RPC_VERSION = JSON.parse(fs.readFileSync(join(MODULES, '@imqueue/rpc/package.json'))).version;
/** Before 3.13, rpc listens for signals even with `handleSignals: false`. */
const HAS_OLDER_RPC = RPC_VERSION.localeCompare('3.13', 'en', { numeric: true }) < 0;

/** The example targets rpc 3, but rpc 1.x uses legacy decorators and lacks two of its options. */
const RPC_1_FLAGS = ['--experimentalDecorators', '--emitDecoratorMetadata'];
const RPC_1_TYPES = `import '@imqueue/rpc';
declare module '@imqueue/rpc' {
    interface IMQClientOptions { callTimeout?: number; handleSignals?: boolean }
    interface IMQServiceOptions { handleSignals?: boolean }
}`;

/** Reads an example, and adds the line from docs/shutdown.md if the installed rpc needs it. */
function readExample(file) {
    const code = fs.readFileSync(join(EXAMPLE, file), 'utf8');
    const [, line] = /rpc before 3\.13[^\n]*?`(process\..*?)`/.exec(readSource('docs/shutdown.md'));

    return HAS_OLDER_RPC ? code.replace('process.on(signal,', `${line};\n    $&`) : code;
}

/** Compiles the example from docs/production.md in a new project, and resolves with its path. */
async function compileExample() {
    const isRpc1 = coreVersion.startsWith('2.');
    const directory = fs.mkdtempSync(join(tmpdir(), 'imqueue-production-'));
    const link = (target, name) => fs.symlinkSync(target, join(directory, 'node_modules', name));

    fs.cpSync(EXAMPLE, directory, { recursive: true });
    for (const file of ['gateway.ts', 'service.ts']) {
        fs.writeFileSync(join(directory, file), readExample(file));
    }
    fs.mkdirSync(join(directory, 'node_modules'));
    link(join(MODULES, '@imqueue'), '@imqueue');
    link(join(ROOT, 'node_modules', '@types'), '@types');
    link(ROOT, 'imqueue-udp-cluster');
    // Our types must see the project's core, not the one in this checkout.
    const paths = { '@imqueue/core': [join(MODULES, '@imqueue/core/index.d.ts')] };
    const config = join(directory, 'tsconfig.test.json');

    fs.writeFileSync(
        config,
        JSON.stringify({ compilerOptions: { paths }, extends: './tsconfig.json' }),
    );
    if (isRpc1) {
        fs.writeFileSync(join(directory, 'rpc-1.d.ts'), RPC_1_TYPES);
    }
    const flags = ['--project', config, ...(isRpc1 ? RPC_1_FLAGS : [])];
    const result = await runNode([TSC, ...flags], {
        timeout: 80_000,
    });

    expect(result).toMatchObject({ code: 0, stdout: '' });
    return directory;
}

module.exports = { EXAMPLE, HAS_OLDER_RPC, MODULES, compileExample, readExample };
