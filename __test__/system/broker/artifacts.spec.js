'use strict';

const { execFileSync } = require('node:child_process');
const { statSync } = require('node:fs');

const { modulePath } = require('../../support/broker.js');
const { describeModules } = require('./servers.js');

/** Maximum file sizes, in bytes. */
const LIMITS = {
    'imq-announcer': 9_000_000,
    'promoter.so': 1_000_000,
    'unicaster.so': 9_000_000,
};
const MODULES = Object.keys(LIMITS).filter(name => name.endsWith('.so'));

/** The glibc version in Redis's Debian 12 images. */
const GLIBC = [2, 36];

describeModules('the output of `npm run build:broker`', () => {
    it.each(Object.entries(LIMITS))('%s is under its size limit', (name, limit) => {
        expect(statSync(modulePath(name)).size).toBeLessThan(limit);
    });

    it.each(Object.keys(LIMITS))("%s doesn't need a newer glibc than Debian 12's", name => {
        const symbols = execFileSync('objdump', ['-T', modulePath(name)], { encoding: 'utf8' });
        const versions = [...symbols.matchAll(/GLIBC_(\d+)\.(\d+)/g)].map(([, ...numbers]) =>
            numbers.map(Number),
        );
        const newer = versions.filter(
            ([major, minor]) => major > GLIBC[0] || (major === GLIBC[0] && minor > GLIBC[1]),
        );
        expect(versions.length).toBeGreaterThan(0);
        expect(newer).toEqual([]);
    });

    it.each(MODULES)('%s only exports the two functions that Redis calls', name => {
        const symbols = execFileSync('nm', ['-D', '--defined-only', modulePath(name)], {
            encoding: 'utf8',
        });
        expect(symbols.match(/\bT \S+/g)).toEqual([
            'T RedisModule_OnLoad',
            'T RedisModule_OnUnload',
        ]);
    });
});
