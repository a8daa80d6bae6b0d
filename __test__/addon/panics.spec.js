'use strict';

const { readFileSync } = require('node:fs');
const { join } = require('node:path');

const binding = require('../../binding.js');
const { ROOT } = require('../helpers/run-node.js');

// Rust also prints each of these panics to standard error.
describe('a panic of a native function', () => {
    it('should become an error of a constructor, and later calls should work', async () => {
        const wake = jest.fn();
        const environment = new binding.Environment(wake);
        // The checks in lib/ would refuse all these values.
        const listen = correction =>
            new binding.Listener(
                environment,
                63_000,
                '0.0.0.0',
                false,
                false,
                correction,
                1,
                [],
                null,
                'off',
            );
        const announce = interval =>
            new binding.Announcer(environment, '10.0.0.1', 6379, 'name', 'id', interval, null, [
                '127.0.0.1:1',
            ]);
        expect(() => listen(-1)).toThrow('value is negative');
        expect(() => announce(NaN)).toThrow(/either too big or NaN/);

        const woken = new Promise(resolve => wake.mockImplementation(resolve));
        const announcer = announce(1000);
        await woken;
        announcer.close();
        environment.close();
    });

    it('should be caught in each function that JavaScript can call', () => {
        const attributes = ['announcer', 'environment', 'listener', 'transport'].flatMap(file => {
            const source = readFileSync(join(ROOT, 'src', `${file}.rs`), 'utf8');
            return [...source.matchAll(/#\[napi(\([^\]]*\))?\]\s+pub fn (\w+)/g)];
        });

        expect(attributes.length).toBeGreaterThan(10);
        expect(attributes.filter(([, how]) => !how?.includes('catch_unwind'))).toEqual([]);
    });
});
