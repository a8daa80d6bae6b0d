'use strict';

// Each promise in SECURITY.md names its tests in comments: `<!-- FILE: TITLE -->`.

const { readFileSync } = require('node:fs');
const { join } = require('node:path');

const read = path => readFileSync(join(__dirname, '../../..', path), 'utf8');
const policy = read('SECURITY.md');
const [, promises] = /^## What we promise\n(.*?)^## /ms.exec(policy);

it('SECURITY.md cites a test for each guarantee', () => {
    const bullets = promises.split(/^(?=- )/m).slice(1);

    expect(bullets.length).toBeGreaterThan(0);
    expect(bullets.filter(bullet => !bullet.includes('<!--'))).toEqual([]);
});

it.each([...policy.matchAll(/<!-- (\S+): (.*?) -->/g)].map(([, ...test]) => test))(
    '%s contains the test "%s"',
    (file, title) => {
        expect(read(file).includes(title)).toBe(true);
    },
);
