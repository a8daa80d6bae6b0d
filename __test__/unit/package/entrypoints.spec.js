'use strict';

const { readFileSync, readdirSync } = require('node:fs');
const { createRequire } = require('node:module');
const path = require('node:path');

const { ROOT } = require('../../support/repository.js');
const { runModule, runScript } = require('../../support/run-node.js');
const ts = require(require('../../support/typescript.js').TYPESCRIPT_5);

const NAMES = [
    'Announcer',
    'DEFAULT_UDP_CLUSTER_MANAGER_OPTIONS',
    'RustUDPClusterManager',
    'UDPClusterManager',
    'clusterOptions',
];

describe('the package', () => {
    it('exports exactly the documented names', () => {
        expect(Object.keys(require('../../../index.js')).sort()).toEqual(NAMES);
    });

    it("also exports the manager under core's name for it", () => {
        const { RustUDPClusterManager, UDPClusterManager } = require('../../../index.js');
        expect(UDPClusterManager).toBe(RustUDPClusterManager);
        expect(RustUDPClusterManager.name).toBe('RustUDPClusterManager');
    });

    it('can be required without loading the addon or any dependency', async () => {
        const { code, stdout } = await runScript(`
            console.log(Object.keys(require('./index.js')).sort().join());
            console.log(Object.keys(require.cache).find(file => /binding.js|node_modules/.test(file)));
        `);

        expect(stdout.split('\n').slice(0, 2)).toEqual([NAMES.join(), 'undefined']);
        expect(code).toBe(0);
    });

    it('keeps index.js out of lib/, except for the other entry points', () => {
        const files = readdirSync(path.join(ROOT, 'lib'), { recursive: true }).filter(
            name =>
                name.endsWith('.js') &&
                !/^(cli|probes|testing|(default-manager|register).index)\b/.test(name),
        );
        const offenders = files.filter(name =>
            filesRequiredBy(path.join(ROOT, 'lib', name)).includes(path.join(ROOT, 'index.js')),
        );

        expect(files).toContain('manager.js');
        expect(offenders).toEqual([]);
    });

    it('supports named and default imports from ES modules', async () => {
        const { code, stdout, stderr } = await runModule(`
            import { ${NAMES.join(', ')} } from './index.js';
            import everything from './index.js';
            console.log([${NAMES.join(', ')}].every(value => value !== undefined));
            console.log(everything.Announcer === Announcer);
        `);

        expect(stderr).toBe('');
        expect(stdout).toBe('true\ntrue\n');
        expect(code).toBe(0);
    });

    it('has a /probes subpath that supports named imports', async () => {
        const { stdout, stderr } = await runModule(`
            import { registerMetrics, serveProbes } from 'imqueue-udp-cluster/probes';
            console.log(typeof registerMetrics, typeof serveProbes);
        `);

        expect(stdout + stderr).toBe('function function\n');
    });

    it('has exactly the exports that index.d.ts declares', () => {
        const file = path.join(ROOT, 'index.d.ts');
        const text = readFileSync(file, 'utf8');
        const source = ts.createSourceFile(file, text, ts.ScriptTarget.Latest);

        expect([...new Set(source.statements.flatMap(valuesExportedBy))].sort()).toEqual(NAMES);
    });
});

/** Resolves every `require` in a file, including those inside functions. */
function filesRequiredBy(file) {
    const calls = readFileSync(file, 'utf8').matchAll(/\brequire\('([^']+)'\)/g);

    return [...calls].map(([, name]) => createRequire(file).resolve(name));
}

/** Returns the names of the values that a statement exports. Types don't count. */
function valuesExportedBy(statement) {
    if (ts.isExportDeclaration(statement)) {
        return statement.isTypeOnly
            ? []
            : statement.exportClause.elements.map(element => element.name.text);
    }
    const exported = statement.modifiers?.some(({ kind }) => kind === ts.SyntaxKind.ExportKeyword);
    if (!exported || ts.isInterfaceDeclaration(statement) || ts.isTypeAliasDeclaration(statement)) {
        return [];
    }
    return ts.isVariableStatement(statement)
        ? statement.declarationList.declarations.map(({ name }) => name.text)
        : [statement.name.text];
}
