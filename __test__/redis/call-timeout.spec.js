'use strict';

// Checks that we find a client's own copy of rpc, however it was loaded. The installed rpc may be too
// old for `withCallTimeout()`, so these use a stand-in with rpc's file names, on the real core. See
// conformance/scenarios/core-options.js for the real one.

const { mkdirSync, rmSync, writeFileSync } = require('node:fs');
const { dirname, join } = require('node:path');

const { corePath } = require('../../harness/imqueue.js');
const { makeTmpdir } = require('../../harness/own-tmpdir.js');
const { startFleet } = require('../../lib/testing/index.js');
const { ROOT } = require('../support/repository.js');
const { runNode } = require('../support/run-node.js');

const SCOPES = `const scopes = new (process.getBuiltinModule('node:async_hooks').AsyncLocalStorage)();
    const withCallTimeout = (ms, work) => scopes.run(ms, work);
    const scopedCallTimeout = () => scopes.getStore();`;

const client = (fields = 'sentAt: Date.now()') => `class IMQClient {
    constructor(options) { this.queue = globalThis.IMQ.create('Caller-1:client', options); }
    call() { return this.queue.send('Orders', { from: 'Caller-1:client', method: 'add', ${fields} }); }
}`;

/** The files of a stand-in package in `folder`. */
function rpcIn(
    folder,
    { names = 'IMQClient, scopedCallTimeout, withCallTimeout', type = 'module' } = {},
) {
    const isModule = type === 'module';

    return {
        [`${folder}/package.json`]: JSON.stringify({
            exports: './index.js',
            name: '@imqueue/rpc',
            type,
        }),
        [`${folder}/index.js`]: isModule
            ? "export * from './src/IMQClient.js';"
            : "module.exports = require('./src/IMQClient.js');",
        [`${folder}/src/IMQClient.js`]: `${SCOPES} ${client()}
            ${isModule ? 'export' : 'module.exports ='} { ${names} };`,
    };
}

const RPC = 'node_modules/@imqueue/rpc';
const bundle = fields => `${SCOPES} ${client(fields)} export { IMQClient, withCallTimeout };`;

/** The `timeout` of a call outside any scope, and then in scopes of 5,000, 200 and 0 ms. */
const SCOPED = [1000, 5000, 200, null];
const UNSCOPED = [1000, 1000, 1000, 1000];
const UNLIMITED = [null, null, null, null];

let fleet;
let project;

beforeAll(async () => (fleet = await startFleet({ brokers: 1 })));
afterAll(() => fleet.stop());
beforeEach(() => (project = makeTmpdir('call-timeout')));
afterEach(async () => {
    rmSync(project, { force: true, recursive: true });
    await fleet.brokers[0].call('FLUSHALL');
});

it.each([
    ['is imported', rpcIn(RPC), "await import('@imqueue/rpc')", SCOPED],
    ['is an ES module that is required', rpcIn(RPC), "require('@imqueue/rpc')", SCOPED],
    ['is CommonJS', rpcIn(RPC, { type: 'commonjs' }), "require('@imqueue/rpc')", SCOPED],
    [
        'is a second copy, in a folder with an unusual name',
        {
            ...rpcIn(RPC),
            ...rpcIn(`é #1/${RPC}`),
            'é #1/index.cjs': "module.exports = require('@imqueue/rpc');",
        },
        "(await import('@imqueue/rpc'), require('./é #1/index.cjs'))",
        SCOPED,
    ],
    ['has no scopes', rpcIn(RPC, { names: 'IMQClient' }), "await import('@imqueue/rpc')", UNSCOPED],
    [
        'is bundled, and too old for scopes',
        { 'app.mjs': bundle('') },
        "await import('./app.mjs')",
        UNSCOPED,
    ],
    ['is bundled', { ...rpcIn(RPC), 'app.mjs': bundle() }, "await import('./app.mjs')", UNLIMITED],
    [
        "is bundled under its own file's name",
        { ...rpcIn(RPC), 'IMQClient.js': bundle(), 'package.json': '{ "type": "module" }' },
        "await import('./IMQClient.js')",
        UNLIMITED,
    ],
    [
        'is evaluated by a loader of its own',
        rpcIn(RPC, { type: 'commonjs' }),
        `(require('node:vm').runInThisContext(
            '(module => {' + require('node:fs').readFileSync('${RPC}/src/IMQClient.js') + '})',
            require('node:path').resolve('${RPC}/src/IMQClient.js'),
        )(globalThis), globalThis.exports)`,
        UNLIMITED,
    ],
])("calls get the right timeout if the client's rpc %s", async (_, files, load, expected) => {
    const [broker] = fleet.brokers;
    const main = `import { createRequire } from 'node:module';
        const require = createRequire(import.meta.url);
        const { RustUDPClusterManager } = require(${JSON.stringify(ROOT)});
        globalThis.IMQ = require(${JSON.stringify(corePath)}).default;
        const { IMQClient, withCallTimeout = (ms, work) => work() } = ${load};
        const logger = { error: console.log, info() {}, log() {}, warn: console.log };
        const manager = new RustUDPClusterManager({ brokers: ['${broker.address}'] });
        const options = { callTimeout: 1000, clusterManagers: [manager], logger };
        const client = new IMQClient(options);

        await client.queue.start();
        await manager.ready();
        // Only the first client has to wait for anything.
        const second = new IMQClient(options);

        // The first message opens its queue.
        await Promise.all([second.queue.send('Other', {}), second.call()]);
        for (const ms of [5000, 200, 0]) {
            await withCallTimeout(ms, () => client.call());
        }
        await manager.shutdown();`;

    for (const [file, text] of Object.entries({ ...files, 'main.mjs': main })) {
        mkdirSync(dirname(join(project, file)), { recursive: true });
        writeFileSync(join(project, file), text);
    }
    const { stdout, ...result } = await runNode(['main.mjs'], { cwd: project });
    const packets = await broker.call('LRANGE', 'imq:Orders', 0, -1);

    expect(result).toMatchObject({ code: 0, stderr: '' });
    expect(packets.toReversed().map(packet => JSON.parse(packet).timeout ?? null)).toEqual(
        expected,
    );
    expect(stdout.match(/\[\w+\]$/gm)).toEqual(
        expected === UNLIMITED ? ['[callTimeoutUnknown]'] : null,
    );
});
