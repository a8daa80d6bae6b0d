'use strict';

const { readFileSync, readdirSync } = require('node:fs');
const { join } = require('node:path');

const binding = require('../../../binding.js');
const { ROOT } = require('../../support/repository.js');

// Expect Rust to print the panic to stderr.
describe('a Rust panic', () => {
    it('is thrown as an error by a constructor, and later calls still work', async () => {
        const wake = jest.fn();
        const environment = new binding.Environment(wake);
        const options = { destinations: ['127.0.0.1:1'], host: 'a', id: 'a', name: 'a', port: 1 };
        const announce = interval => new binding.Announcer(environment, { ...options, interval });
        // lib/ would reject this interval, so we call the addon directly.
        expect(() => announce(NaN)).toThrow(/either too big or NaN/);

        const woken = new Promise(resolve => wake.mockImplementation(resolve));
        const announcer = announce(1);
        await woken;
        announcer.close();
        environment.close();
    });

    it('is caught by every function exposed to JavaScript', () => {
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
