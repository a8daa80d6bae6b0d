'use strict';

const { cpSync, mkdtempSync, realpathSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { basename, dirname, join } = require('node:path');

const { createExports } = require('../../../lib/exports.js');
const { version } = require('../../../package.json');
const { ROOT, readSource } = require('../../support/repository.js');
const { builtBinding, runNode, runScript } = require('../../support/run-node.js');
const { onLinux } = require('../../support/skip-if.js');

const BUILT = builtBinding();
const PLATFORM_PACKAGE = basename(BUILT, '.node').replace('.', '-');

const cargo = readSource('Cargo.toml');
const fromCargo = name => new RegExp(`^${name} = "(.*)"$`, 'm').exec(cargo)[1];

describe('the native binding', () => {
    let modules;

    // Lay out the package as npm would install it, but without a binary.
    beforeEach(() => {
        modules = join(mkdtempSync(join(tmpdir(), 'imqueue-binding-')), 'node_modules');
        for (const name of ['binding.js', 'lib', 'package.json']) {
            cpSync(join(ROOT, name), join(modules, 'imqueue-udp-cluster', name), {
                recursive: true,
            });
        }
    });

    afterEach(() => rmSync(dirname(modules), { recursive: true }));

    function addBinaryTo(name) {
        const manifest = JSON.stringify({ main: basename(BUILT), version });

        cpSync(BUILT, join(modules, name, basename(BUILT)));
        writeFileSync(join(modules, name, 'package.json'), manifest);
    }

    function setVersion(wanted) {
        const manifest = JSON.stringify({ version: wanted });
        writeFileSync(join(modules, 'imqueue-udp-cluster', 'package.json'), manifest);
    }

    /** Loads the binding in a child process, and resolves with its export names or the error. */
    async function load({ before = '', ...options } = {}) {
        const file = join(modules, 'imqueue-udp-cluster', 'lib', 'native', 'load.js');
        const { stdout, stderr } = await runScript(
            `${before}
            const { loadBinding } = require(${JSON.stringify(file)});
            try {
                console.log(JSON.stringify({ loaded: Object.keys(loadBinding()) }));
            } catch ({ code, message }) {
                console.log(JSON.stringify({ code, message }));
            }`,
            options,
        );
        expect(stderr).toBe('');
        return JSON.parse(stdout);
    }

    it('has the same version as the package', () => {
        expect(fromCargo('version')).toBe(version);
        expect(require(BUILT).VERSION).toBe(version);
    });

    it("isn't loaded until the first manager is created", () => {
        const loadBinding = jest.fn(() => {
            throw new Error('no binary');
        });
        const { RustUDPClusterManager } = createExports(loadBinding);

        expect(loadBinding).not.toHaveBeenCalled();
        expect(() => new RustUDPClusterManager()).toThrow('no binary');
        expect(() => new RustUDPClusterManager({ brokers: ['redis:6379'] })).toThrow('no binary');
    });

    const places = [
        ['in the main package', 'imqueue-udp-cluster'],
        ['in the platform package', PLATFORM_PACKAGE],
    ];

    it.each(places)('is found %s', async (_, place) => {
        addBinaryTo(place);

        expect((await load()).loaded).toContain('Listener');
    });

    it('is found through NAPI_RS_NATIVE_LIBRARY_PATH', async () => {
        const env = { NAPI_RS_NATIVE_LIBRARY_PATH: BUILT };

        expect((await load({ env })).loaded).toContain('Listener');
    });

    it.each([...places, ['through NAPI_RS_NATIVE_LIBRARY_PATH', 'elsewhere']])(
        "is rejected if its version doesn't match, when found %s",
        async (_, place) => {
            addBinaryTo(place);
            setVersion('9.8.7');
            const file = join(modules, place, basename(BUILT));
            const env = place === 'elsewhere' ? { NAPI_RS_NATIVE_LIBRARY_PATH: file } : {};
            const { code, message } = await load({ env });

            expect(code).toBe('ERR_NATIVE_BINDING');
            expect(message).toContain(`version ${version}`);
            expect(message).toContain('Reinstall imqueue-udp-cluster@9.8.7');
        },
    );

    it('fails to load with an error that names the missing file and what to install', async () => {
        const { code, message } = await load();

        expect(code).toBe('ERR_NATIVE_BINDING');
        expect(message).toContain(process.version);
        expect(message).toContain(`  - Cannot find module './${basename(BUILT)}'\n`);
        expect(message).toContain(`${basename(BUILT)}, version ${version}`);
        expect(message).toMatch(/git URL.*--include=dev && npm run build && npm pack.*tarball/);
        expect(message).toContain('Delete package-lock.json and node_modules');
        expect(message).not.toContain(PLATFORM_PACKAGE);
        expect(message).not.toMatch(/wasi|Require stack|npm has a bug/);
        expect(message).toContain(`Rust ${fromCargo('rust-version')}`);
    });

    it('is rejected if a bundler has replaced it with its path', async () => {
        const file = join(modules, 'bundled.js');
        writeFileSync(file, "module.exports = './addon-G5JBWJKK.node';");
        const { message } = await load({ env: { NAPI_RS_NATIVE_LIBRARY_PATH: file } });

        expect(message).toContain("'./addon-G5JBWJKK.node'");
        expect(message).toContain('--loader:.node=copy');
    });

    it('can still be loaded after a failed attempt', () => {
        let loadBinding;
        jest.isolateModules(() => {
            ({ loadBinding } = require('../../../lib/native/load.js'));
            process.env.NAPI_RS_NATIVE_LIBRARY_PATH = join(modules, 'missing.node');
            try {
                expect(loadBinding).toThrow('missing.node');
            } finally {
                delete process.env.NAPI_RS_NATIVE_LIBRARY_PATH;
            }
        });
        expect(loadBinding()).toHaveProperty('Listener');
    });

    describe('with the permission model', () => {
        const permission = process.allowedNodeEnvironmentFlags.has('--permission')
            ? '--permission'
            : '--experimental-permission';
        const source = `
            try {
                require('./lib/native/load.js').loadBinding();
                console.log('loaded');
            } catch (error) {
                console.log(error.message);
            }`;
        const run = (...flags) =>
            runNode([permission, `--allow-fs-read=${ROOT}`, ...flags, '--eval', source]);

        it('loads with --allow-addons and read access to the package', async () => {
            expect((await run('--allow-addons')).stdout).toBe('loaded\n');
        });

        it('suggests --allow-addons if that flag is missing', async () => {
            expect((await run()).stdout).toContain('Add --allow-addons');
        });

        onLinux('only Linux has several C libraries', it).each([
            ['musl', '/lib/ld-musl-x86_64.so.1'],
            ['gnu', '/lib64/ld-linux-x86-64.so.2'],
        ])('finds the %s binary without reading /proc', async (libc, linker) => {
            const cwd = realpathSync(join(modules, 'imqueue-udp-cluster'));
            const flags = [permission, `--allow-fs-read=${cwd}`, '--allow-addons'];
            const imitateLibc = `process.report.getReport = () => {
                console.log('excludeNetwork:', process.report.excludeNetwork);
                return { sharedObjects: ['${linker}'] };
            };`;

            cpSync(BUILT, join(cwd, basename(BUILT).replace(/gnu|musl/, libc)));
            const { stdout } = await runNode([...flags, '--eval', imitateLibc + source], { cwd });

            expect(stdout).toBe('excludeNetwork: true\nloaded\n');
        });
    });

    onLinux('only Linux has several C libraries', describe)('on Linux', () => {
        it("is chosen to match the process's C library", async () => {
            const before = whenRead('/proc/self/maps', "return '/lib/ld-musl-x86_64.so.1'");

            expect((await load({ before })).message).toContain(
                basename(BUILT).replace('gnu', 'musl'),
            );
        });

        it('is looked up without a diagnostic report, which would block on reverse DNS', async () => {
            // Distroless images have no `ldd`.
            const noLdd = whenRead('/usr/bin/ldd', "throw new Error('there is none')");
            const { code } = await load({
                before: `${noLdd}
                    process.report.getReport = () => console.log('asked for a full report');
                    process.on('exit', () => {
                        require('node:assert').equal(process.report.excludeNetwork ?? false, false);
                    });`,
            });
            expect(code).toBe('ERR_NATIVE_BINDING');
        });
    });
});

/** Returns code that patches `readFileSync` to run `action` for this file. */
function whenRead(file, action) {
    return `
        const fs = require('node:fs');
        const { readFileSync } = fs;
        fs.readFileSync = (file, ...more) => {
            if (file === '${file}') {
                ${action};
            }
            return readFileSync(file, ...more);
        };`;
}
