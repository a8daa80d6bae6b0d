'use strict';

const { readFileSync, readdirSync } = require('node:fs');
const { join } = require('node:path');

const { ROOT } = require('../../support/repository.js');
const { runScript } = require('../../support/run-node.js');

describe('a Rust panic', () => {
    // Rust prints the panic straight to stderr, so only a child process keeps it out of our output.
    it('is thrown as an error by a constructor, and later calls still work', async () => {
        const result = await runScript(`
            const { Announcer, Environment } = require('./binding.js');
            const options = { destinations: ['127.0.0.1:1'], host: 'a', id: 'a', name: 'a', port: 1 };
            let onWake = () => {};
            const environment = new Environment(() => onWake());
            const announce = interval => new Announcer(environment, { ...options, interval });

            try {
                // lib/ would reject this interval, so we call the addon directly.
                announce(NaN);
            } catch (error) {
                console.log('threw', error.message);
            }
            const announcer = announce(1);
            const keepAlive = setInterval(() => {}, 1000);

            onWake = () => {
                onWake = () => {};
                announcer.close();
                environment.close();
                clearInterval(keepAlive);
                console.log('woken');
            };
        `);

        expect(result).toEqual({
            code: 0,
            signal: null,
            stderr: expect.stringContaining('panicked'),
            stdout: expect.stringMatching(/^threw .*either too big or NaN.*\nwoken\n$/),
        });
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
