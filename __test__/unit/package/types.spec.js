'use strict';

const path = require('node:path');

const { runNode } = require('../../support/run-node.js');

const TSC = require.resolve('typescript/bin/tsc');

/**
 * These projects also contain invalid code, marked with @ts-expect-error, that must not compile.
 */
describe('types', () => {
    it.each(['commonjs', 'nodenext', 'core-3', 'core-3-node16'])(
        'compile with the %s config',
        async project => {
            const config = path.join(__dirname, 'types', `tsconfig.${project}.json`);
            // Coverage would only slow the compiler down.
            const env = { NODE_V8_COVERAGE: '' };
            const { stdout, code } = await runNode([TSC, '--project', config], {
                env,
                timeout: 60_000,
            });

            expect(stdout).toBe('');
            expect(code).toBe(0);
        },
        60_000,
    );
});
