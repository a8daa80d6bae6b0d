'use strict';

const path = require('node:path');
const { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');

const { ROOT, readSource } = require('../../support/repository.js');
const { runNode } = require('../../support/run-node.js');
const { freePort } = require('../../support/udp.js');

/** Test runners hang or complain if we leave anything open. */
describe("a service's tests", () => {
    let directory;
    let port;

    beforeEach(async () => {
        directory = mkdtempSync(path.join(tmpdir(), 'imqueue-udp-runner-'));
        port = await freePort();
    });

    afterEach(() => rmSync(directory, { recursive: true }));

    function write(name, hooks) {
        const file = path.join(directory, name);
        writeFileSync(
            file,
            `
            'use strict';
            ${hooks}
            const { once } = require('node:events');
            const { RustUDPClusterManager, Announcer } = require(${JSON.stringify(ROOT)});
            const logger = { log() {}, info() {}, warn() {}, error() {} };

            describe('a service', () => {
                let manager;
                beforeEach(() => {
                    manager = new RustUDPClusterManager({ port: ${port}, logger });
                    manager.init({ add() {}, remove() {} });
                });
                afterEach(() => manager.destroy());

                for (const number of [1, 2, 3]) {
                    it('finds broker ' + number, async () => {
                        const announcer = new Announcer({
                            host: '10.0.0.1',
                            port: number,
                            destinations: ['127.0.0.1:${port}'],
                            logger,
                        });
                        const added = once(manager, 'add');
                        await announcer.start();
                        await added;
                        await announcer.stop();
                    });
                }
            });
        `,
        );
        return file;
    }

    it('exit on their own under node --test', async () => {
        const file = write(
            'service.test.js',
            "const { afterEach, beforeEach, describe, it } = require('node:test');",
        );
        const { code, signal, stdout } = await runNode(['--test', '--test-reporter=tap', file]);

        expect([code, signal]).toEqual([0, null]);
        expect(stdout).toMatch(/^# pass 3$/m);
    });

    it.each([
        ['real timers', ''],
        ['fake timers', "beforeEach(() => jest.useFakeTimers({ doNotFake: ['nextTick'] }));"],
        ['browser-style timers', 'globalThis.setInterval = globalThis.setTimeout = () => 1;'],
    ])('pass under Jest with %s, leaving no open handles', async (_, hooks) => {
        write('service.spec.js', hooks);
        const { code, signal, stderr } = await runJest(directory, '--detectOpenHandles');

        expect(stderr).toMatch(/^Tests:\s+3 passed, 3 total$/m);
        expect(stderr).not.toMatch(/open handle|did not exit/);
        expect([code, signal]).toEqual([0, null]);
    });

    it('can set a default manager under Jest, even one from before resetModules()', async () => {
        const load = id => `require(${JSON.stringify(require.resolve(id))})`;

        writeFileSync(
            path.join(directory, 'jobs.spec.js'),
            `const { RustUDPClusterManager } = ${load(ROOT)};

            test.each([1, 2])('gives manager %d to a queue', async () => {
                const manager = new RustUDPClusterManager({ port: ${port} });
                jest.resetModules();
                ${load('../../../lib/default-manager/index.js')}.setDefaultManager(manager);
                const queue = ${load('@imqueue/core')}.default.create('Mail');
                expect(manager.clusters).toHaveLength(1);
                await queue.destroy();
            });`,
        );
        const { code, stderr } = await runJest(directory);

        expect(stderr).toMatch(/^Tests:\s+2 passed, 2 total$/m);
        expect(code).toBe(0);
    });

    function writeDocsExample() {
        const [, name, source] = /Save it as `(.*?)`.*?```js\n(.*?)```/s.exec(
            readSource('docs/your-tests.md'),
        );

        mkdirSync(path.join(directory, 'node_modules'));
        symlinkSync(ROOT, path.join(directory, 'node_modules', 'imqueue-udp-cluster'));
        writeFileSync(path.join(directory, name), source);
        return source;
    }

    it("don't hear each other if they're copies of the example in your-tests.md", async () => {
        const source = writeDocsExample();
        // Both copies listen before either announces, and check what they heard once both are done.
        const copy = (own, other) => `${source.replace('6379', own)}
            const { existsSync, writeFileSync } = require('node:fs');
            const { waitFor } = require(${JSON.stringify(path.join(ROOT, 'harness/wait.js'))});
            const meet = step => {
                writeFileSync(__dirname + '/${own}' + step, '');
                return waitFor(() => existsSync(__dirname + '/${other}' + step), 15_000);
            };

            beforeAll(() => meet('listening'));
            test('hears no other broker', async () => {
                await meet('done');
                expect(manager.stats().discovery.added).toBe(1);
            });`;

        writeFileSync(path.join(directory, 'a.copy.test.js'), copy(7001, 7002));
        writeFileSync(path.join(directory, 'b.copy.test.js'), copy(7002, 7001));
        const { stderr } = await runJest(
            directory,
            '--maxWorkers=2',
            '--testTimeout=15000',
            'copy.test',
        );

        expect(stderr).toMatch(/^Tests:\s+4 passed, 4 total$/m);
    });

    it("pass if they're the example in your-tests.md, as printed", async () => {
        writeDocsExample();
        const { code, signal, stderr } = await runJest(directory, '--detectOpenHandles');

        expect(stderr).toMatch(/^Tests:\s+1 passed, 1 total$/m);
        expect(stderr).not.toMatch(/open handle|did not exit/);
        expect([code, signal]).toEqual([0, null]);
    });
});

/** Runs Jest without Babel, which wouldn't transform an installed package either. */
function runJest(directory, ...args) {
    const bin = path.join(ROOT, 'node_modules', 'jest', 'bin', 'jest.js');
    return runNode([bin, '--config={"transform":{}}', '--rootDir', directory, ...args], {
        env: { NODE_V8_COVERAGE: '' },
    });
}
