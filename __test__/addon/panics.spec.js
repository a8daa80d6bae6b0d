'use strict';

const { readFileSync, readdirSync } = require('node:fs');
const { join } = require('node:path');

const binding = require('../../binding.js');
const { ROOT } = require('../helpers/run-node.js');

// Rust also prints each of these panics to standard error.
describe('a panic of a native function', () => {
    it('should become an error of a constructor, and later calls should work', async () => {
        const wake = jest.fn();
        const environment = new binding.Environment(wake);
        const options = { destinations: ['127.0.0.1:1'], host: 'a', id: 'a', name: 'a', port: 1 };
        const announce = interval => new binding.Announcer(environment, { ...options, interval });
        // The checks in lib/ would refuse this value.
        expect(() => announce(NaN)).toThrow(/either too big or NaN/);

        const woken = new Promise(resolve => wake.mockImplementation(resolve));
        const announcer = announce(1);
        await woken;
        announcer.close();
        environment.close();
    });

    it('should be caught in each function that JavaScript can call', () => {
        const files = readdirSync(join(ROOT, 'src'), { recursive: true });
        const attributes = files
            .filter(file => file.endsWith('.rs'))
            .flatMap(file => {
                const source = readFileSync(join(ROOT, 'src', file), 'utf8');
                return [...source.matchAll(/#\[napi(\([^\]]*\))?\]\s+pub fn (\w+)/g)];
            });

        expect(attributes.length).toBeGreaterThan(10);
        expect(attributes.filter(([, how]) => !how?.includes('catch_unwind'))).toEqual([]);
    });
});
