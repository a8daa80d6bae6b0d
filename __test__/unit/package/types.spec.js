'use strict';

const path = require('node:path');

const { runNode } = require('../../support/run-node.js');
const { TSC, TSC_5 } = require('../../support/typescript.js');

/**
 * These projects also contain invalid code, marked with @ts-expect-error, that must not compile.
 */
describe('types', () => {
    it.each([
        ['commonjs', 5],
        ...['nodenext', 'core-3', 'core-3-node16'].flatMap(project => [
            [project, 5],
            [project, 7],
        ]),
    ])(
        'compile with the %s config and TypeScript %d',
        async (project, version) => {
            const config = path.join(__dirname, 'types', `tsconfig.${project}.json`);
            // Coverage would only slow the compiler down.
            const env = { NODE_V8_COVERAGE: '' };
            const tsc = version === 5 ? TSC_5 : TSC;
            const { stdout, code } = await runNode([tsc, '--project', config], {
                env,
                timeout: 60_000,
            });

            expect(stdout).toBe('');
            expect(code).toBe(0);
        },
        60_000,
    );
});
