'use strict';

// docs/environment.md must list every variable that a service reads.

const { readdirSync } = require('node:fs');
const { join } = require('node:path');

const { ROOT, readSource } = require('../../support/repository.js');

const PAGE = readSource('docs/environment.md');

const VARIABLE_PATTERNS = [
    // env.NAME, env['NAME'] and read(env, 'NAME')
    /(?<=\benv(?:\??\.|\['|, '))[A-Z]\w*/g,
    // const { NAME } = env
    /\b[A-Z][A-Z_]+(?=[^{}]*\} = (?:process\.)?env\b)/g,
    // Anything else with one of our prefixes
    /\b(?:IMQ|NODE|REDIS)_[A-Z_]*[A-Z]\b/g,
];
/** Names that look like variables, but are constants or rpc's error codes. */
const NOT_VARIABLES = /^(REDIS_PORT|IMQ_RPC_\w+)$/;

/** Reads the files under a directory whose paths, from the repository's root, match `pattern`. */
function sources(directory, pattern) {
    return readdirSync(join(ROOT, directory), { recursive: true })
        .map(file => `${directory}/${file.replaceAll('\\', '/')}`)
        .filter(path => pattern.test(path))
        .map(path => readSource(path));
}

const unlisted = names => [...new Set(names)].filter(name => !PAGE.includes(`\`${name}\``));

describe('docs/environment.md', () => {
    it('lists every variable that lib/ reads in a service', () => {
        const names = sources('lib', /^lib\/(?!cli\/|testing\/).*\.m?js$/)
            .flatMap(code => VARIABLE_PATTERNS.flatMap(pattern => code.match(pattern) ?? []))
            .filter(name => !NOT_VARIABLES.test(name));

        expect(names).toEqual(expect.arrayContaining(['DISABLE_CLUSTER_MANAGER', 'IMQ_REDIS_TLS']));
        expect(unlisted(names)).toEqual([]);
    });

    it('lists every variable that the addon reads', () => {
        // The simulation is only compiled for tests.
        const linked =
            /^crates\/(common|membership|redis|transport|udp)\/src\/(?!simulation\/).*\.rs$/;
        const code = [...sources('src', /\.rs$/), ...sources('crates', linked)].join('\n');

        expect(unlisted(code.match(/(?<=\benv::var(?:_os)?\("?)\w+/g) ?? [])).toEqual([]);
    });
});
