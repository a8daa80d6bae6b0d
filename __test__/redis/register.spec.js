'use strict';

const { cpSync, readdirSync, rmSync } = require('node:fs');
const { join } = require('node:path');

const { startFleet } = require('../../lib/testing/index.js');
const { SCOPE, success, useApp } = require('../support/app.js');
const { ROOT } = require('../support/repository.js');
const { freePort } = require('../support/udp.js');

const DEFAULT_MANAGER = 'imqueue-udp-cluster/default-manager';
const REGISTER = 'imqueue-udp-cluster/register';

const PRELUDE = `
    const { once } = require('node:events');
    const IMQ = require('@imqueue/core').default;
    const logger = { log() {}, info() {}, warn() {}, error: console.error };
    async function echo(options) {
        const queue = IMQ.create('Echo', { logger, ...options });
        const received = once(queue, 'message');
        await queue.start();
        await queue.send('Echo', 'hello');
        const [message] = await received;
        await queue.destroy();
        console.log(message);
    }`;

let env, fleet, other;
const { link, place, run, write } = useApp(() => env);

beforeAll(async () => {
    fleet = await startFleet({ brokers: 2 });
    other = await fleet.add({ announce: false });
});

afterAll(() => fleet.stop());

beforeEach(() => {
    const list = fleet.brokers.slice(0, 2).map(({ address }) => address);

    env = { DISABLE_CLUSTER_MANAGER: '1', REDIS_CLUSTER: list.join() };
});

function copyPackage(target) {
    const binaries = readdirSync(ROOT).filter(name => name.endsWith('.node'));

    for (const name of ['binding.js', 'index.js', 'lib', 'package.json', ...binaries]) {
        cpSync(join(ROOT, name), place(`${target}/${name}`), { recursive: true });
    }
}

function runProgram(source, flags = ['--import', REGISTER]) {
    link(SCOPE, 'app/node_modules/@imqueue');
    write('app/main.js', `${PRELUDE}\n(async () => { ${source} })();`);
    return run(...flags, 'main.js');
}

/** Prints the client's queue class, which shows whether it was given a manager. */
const CLIENT = `
    class Client extends rpc.IMQClient {}
    console.log(new Client().imq.constructor.name);`;

test.each(['--import', '--require'])(
    '%s connects a service and its client to the fleet',
    async flag => {
        cpSync(join(ROOT, 'examples', 'calculator.js'), place('app/calculator.js'));
        const result = await runProgram(
            `const { Calculator, CalculatorClient } = require('./calculator.js');
        const both = [new Calculator({ logger }), new CalculatorClient({ logger })];
        await Promise.all(both.map(one => one.start()));
        const answer = await both[1].double(21);
        await Promise.all(both.map(one => one.destroy()));
        console.log(answer);`,
            [flag, REGISTER],
        );

        expect(result).toEqual(success('42\n'));
    },
);

test('works through NODE_OPTIONS, even for a queue created after the last one is destroyed', async () => {
    env.NODE_OPTIONS = `${process.env.NODE_OPTIONS ?? ''} --import ${REGISTER}`;

    expect(await runProgram('await echo(); await echo();', [])).toEqual(success('hello\nhello\n'));
});

test("IMQ_AT_LEAST_ONCE recovers a killed broker's waiting and scheduled jobs", async () => {
    const doomed = await fleet.add({ announce: false });

    env.REDIS_CLUSTER = `${doomed.address},${fleet.brokers[0].address}`;
    env.IMQ_AT_LEAST_ONCE = '1';
    const result = await runProgram(`
        const [sender, worker] = ['Sender', 'Jobs'].map(name => IMQ.create(name, { logger }));
        const [manager] = sender.options.clusterManagers;
        const missing = new Set();
        await sender.start();
        while (!(manager.stats().brokers['${doomed.address}']?.written >= 10)) {
            const { size: job } = missing;
            missing.add(job);
            await sender.send('Jobs', { job }, job % 4 < 2 ? 0 : 1000);
            await manager.flush();
        }
        process.kill(${doomed.pid}, 'SIGKILL');
        await new Promise(resolve => {
            worker.on('message', ({ job }) => missing.delete(job) && missing.size === 0 && resolve());
            worker.start();
        });
        await Promise.all([sender.destroy(), worker.destroy()]);
        console.log('all done');`);

    expect(result).toEqual(success('all done\n'));
});

test('a queue with its own Redis warns that it ignores IMQ_AT_LEAST_ONCE', async () => {
    env.IMQ_AT_LEAST_ONCE = '1';
    const { stderr } = await runProgram(
        `IMQ.create('Jobs', { port: ${other.port} }); process.exit();`,
    );

    expect(stderr).toMatch(/IMQ_AT_LEAST_ONCE is ignored for Jobs.*\[settingIgnored]/);
});

describe('with heartbeats', () => {
    const usePort = port =>
        `require('imqueue-udp-cluster').DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS.port = ${port};`;

    beforeEach(() => (env = {}));

    test('listens again for a new queue, and lets the process exit after the last one', async () => {
        const result = await runProgram(`${usePort(fleet.port)} await echo(); await echo();`);

        expect(result).toEqual(success('hello\nhello\n'));
    });

    test('a program without queues exits', async () => {
        expect(await runProgram(usePort(fleet.port))).toEqual(success(''));
    });

    test('a service stays alive while it waits for a broker', async () => {
        const result = await runProgram(`${usePort(await freePort())}
            await IMQ.create('Waiting', { logger }).on('message', () => {}).start();
            setTimeout(() => (console.log('alive'), process.exit()), 100).unref();`);

        expect(result).toEqual(success('alive\n'));
    });
});

describe('setDefaultManager()', () => {
    const IMPORTS = `
        const { RustUDPClusterManager, clusterOptions } = require('imqueue-udp-cluster');
        const { setDefaultManager } = require('${DEFAULT_MANAGER}');
        const createManager = () => clusterOptions({ logger }).clusterManagers[0];`;

    test.each([
        ['on its own', []],
        ['with the preload', ['--import', REGISTER]],
    ])('gives queues that manager %s, along with REDIS_PASSWORD', async (_, flags) => {
        const { address } = await fleet.add({ announce: false, args: ['--requirepass', 'secret'] });

        Object.assign(env, {
            REDIS_CLUSTER: 'another manager would throw',
            REDIS_PASSWORD: 'secret',
        });
        const source = `${IMPORTS}
            const manager = new RustUDPClusterManager({ brokers: ['${address}'] });
            setDefaultManager(manager);
            await echo();
            setDefaultManager(manager);
            await echo();`;

        expect(await runProgram(source, flags)).toEqual(success('hello\nhello\n'));
    });

    test("isn't exported by the preload", async () => {
        const source = `console.log(require('${REGISTER}'), Object.keys(await import('${REGISTER}')));`;

        expect(await runProgram(source, [])).toEqual(success('{} []\n'));
    });

    describe('with a core that is an ES module', () => {
        /** Like 3.x under Jest without its ESM support. */
        const CANNOT_REQUIRE = '--no-experimental-require-module';
        /** Like tsx, this gives `require` its own instance of each copy. */
        const TWO_INSTANCES = ['--require', './loader.cjs'];

        function installCore(folder) {
            write(
                `${folder}/@imqueue/core/package.json`,
                '{ "type": "module", "exports": "./index.js" }',
            );
            write(
                `${folder}/@imqueue/core/index.js`,
                'export default { create: (_, options) => options };',
            );
        }

        beforeEach(() => {
            // This package's own imports must find that core too, so it can't be a link.
            rmSync(place('app/node_modules/imqueue-udp-cluster'));
            copyPackage('app/node_modules/imqueue-udp-cluster');
            installCore('app/node_modules');
            write(
                'app/node_modules/@imqueue/job/package.json',
                '{ "type": "module", "exports": "./index.js" }',
            );
            write(
                'app/node_modules/@imqueue/job/index.js',
                "export { default } from '@imqueue/core';",
            );
            write(
                'app/loader.cjs',
                `const { Module } = require('node:module');
                const load = Module.prototype.require;
                Module.prototype.require = function (id) {
                    return id.includes('@imqueue/core/index') ? { default: { create() {} } } : load.call(this, id);
                };`,
            );
            write(
                'app/main.mjs',
                `import { clusterOptions } from 'imqueue-udp-cluster';
                import { setDefaultManager } from '${DEFAULT_MANAGER}';
                import IMQ from '@imqueue/job';
                const [manager] = clusterOptions().clusterManagers;
                setDefaultManager(manager);
                console.log(IMQ.create('Mail').clusterManagers[0] === manager);`,
            );
        });

        test.each([[[CANNOT_REQUIRE]], [TWO_INSTANCES]])(
            'reaches a single copy with %j',
            async flags => {
                expect(await run(...flags, 'main.mjs')).toEqual(success('true\n'));
            },
        );

        test.each([
            [[]],
            [[CANNOT_REQUIRE, '--import', REGISTER]],
            [[...TWO_INSTANCES, '--import', REGISTER]],
        ])("reaches job's own copy with %j", async flags => {
            installCore('app/node_modules/@imqueue/job/node_modules');

            expect(await run(...flags, 'main.mjs')).toMatchObject({ code: 0, stdout: 'true\n' });
        });

        test.each([[[CANNOT_REQUIRE]], [TWO_INSTANCES]])(
            "throws if job's own copy is out of reach with %j",
            async flags => {
                installCore('app/node_modules/@imqueue/job/node_modules');

                expect(await run(...flags, 'main.mjs')).toMatchObject({
                    code: 1,
                    stderr: expect.stringMatching(/a second copy .*job.*preload/),
                });
            },
        );
    });

    test('a key file that dotenv sets too late stops the first queue', async () => {
        env = {};
        const { code, stderr } = await runProgram(
            `${IMPORTS}
            setDefaultManager(new RustUDPClusterManager({ port: ${fleet.port} }));
            process.env.IMQ_FLEET_KEY_FILE = '/etc/imqueue/keys';
            await echo();`,
            [],
        );

        expect(stderr).toMatch(/IMQ_FLEET_KEY_FILE was set after .* Load your \.env file/);
        expect(code).toBe(1);
    });

    test('throws a TypeError for anything but our manager, and can then be called again', async () => {
        const result = await runProgram(`${IMPORTS}
            // Skip the constructor, which would open a UDP port.
            const stock = Object.create(require('@imqueue/core').UDPClusterManager.prototype);
            for (const wrong of [undefined, null, RustUDPClusterManager, clusterOptions(), stock]) {
                require('node:assert').throws(
                    () => setDefaultManager(wrong),
                    /^TypeError: .* must be an instance of RustUDPClusterManager, got/,
                );
            }
            setDefaultManager(createManager());
            await echo();`);

        expect(result).toEqual(success('hello\n'));
    });

    test.each([
        ['await echo()', /queue Echo was created before .*setup\.js.* every module/],
        ['setDefaultManager(createManager())', /already called .*Call it once/],
    ])('throws an error that names the fix after %s', async (first, message) => {
        const { code, stderr } = await runProgram(
            `${IMPORTS} ${first}; setDefaultManager(createManager());`,
        );

        expect(stderr).toMatch(message);
        expect(stderr).toContain("code: 'ERR_REGISTER'");
        expect(code).toBe(1);
    });
});

test.each([
    ['host', ({ host, port }) => JSON.stringify({ host, port })],
    ['cluster', ({ host, port }) => JSON.stringify({ cluster: [{ host, port }] })],
    [
        'clusterManagers',
        ({ address }) =>
            `require('imqueue-udp-cluster').clusterOptions({ logger }, { ...process.env, REDIS_CLUSTER: '${address}' })`,
    ],
])('a queue keeps its own %s option', async (_, options) => {
    env.REDIS_CLUSTER = 'a manager would throw';
    await other.call('CONFIG', 'RESETSTAT');

    expect(await runProgram(`await echo(${options(other)}); process.exit();`)).toEqual(
        success('hello\n'),
    );
    expect(await other.call('INFO', 'commandstats')).toContain('cmdstat_lpush');
});

test('a queue without a password uses REDIS_PASSWORD', async () => {
    const { address } = await fleet.add({ announce: false, args: ['--requirepass', 'secret'] });

    Object.assign(env, { REDIS_CLUSTER: address, REDIS_PASSWORD: 'secret' });
    expect(await runProgram('await echo();')).toEqual(success('hello\n'));
});

test("finds core through rpc if the service can't resolve it, as with pnpm", async () => {
    link(join(SCOPE, 'rpc'), 'app/node_modules/@imqueue/rpc');
    write('app/main.mjs', `import * as rpc from '@imqueue/rpc'; ${CLIENT}`);

    expect(await run('--import', REGISTER, 'main.mjs')).toEqual(success('ClusteredRedisQueue\n'));
});

test("uses a global command's core, not the one in the current directory", async () => {
    write('app/node_modules/@imqueue/core/index.js', 'throw new Error("the wrong core");');
    link(SCOPE, 'lib/cli/node_modules/@imqueue');
    write('lib/cli/index.js', `const rpc = require('@imqueue/rpc'); ${CLIENT}`);
    link(place('lib/cli/index.js'), 'bin/imq');

    expect(await run('--import', REGISTER, '../bin/imq')).toEqual(success('ClusteredRedisQueue\n'));
});

describe('if a deploy has deleted the working directory', () => {
    // Node.js remembers its working directory until the next chdir().
    const DELETE = `
        require('node:fs').mkdirSync('old');
        process.chdir('old');
        require('node:fs').rmdirSync('../old');`;

    test.each([
        `require('${DEFAULT_MANAGER}')`,
        `await import('${DEFAULT_MANAGER}')`,
        `require('${REGISTER}')`,
        `await import('${REGISTER}')`,
        `process.argv.length = 1; require('${REGISTER}')`,
        `process.argv[1] = 'main.js'; require('${REGISTER}')`,
    ])('queues get the manager after %s', async load => {
        // Without a main script, this package must resolve the same core, so it can't be a link.
        rmSync(place('app/node_modules/imqueue-udp-cluster'));
        copyPackage('app/node_modules/imqueue-udp-cluster');

        expect(await runProgram(`${DELETE} ${load}; await echo();`, [])).toEqual(
            success('hello\n'),
        );
    });

    test("the error still says that core isn't installed", async () => {
        copyPackage('copy');
        write('app/main.js', `${DELETE} require('../copy/lib/register');`);

        expect((await run('main.js')).stderr).toContain('@imqueue/core is not installed');
    });
});

test.each([
    ['1.15.0', /register failed: @imqueue\/core 1\.15\.0 is loaded.*overrides/],
    ['9.0.0', /register failed: .* does not export IMQ\.create/],
])("exits with an error if core %s can't use a manager", async (version, message) => {
    write('app/node_modules/@imqueue/core/index.js', '');
    write('app/node_modules/@imqueue/core/package.json', JSON.stringify({ version }));
    const { code, stderr } = await run('--import', REGISTER, '--eval', '0');

    expect(stderr).toMatch(message);
    expect(code).toBe(1);
});

test("exits with an error if core isn't installed", async () => {
    copyPackage('copy');
    const { code, stderr } = await run('--require', '../copy/lib/register', '--eval', '0');

    expect(stderr).toContain('register failed: @imqueue/core is not installed');
    expect(code).toBe(1);
});
