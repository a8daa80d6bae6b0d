'use strict';

// Each promise in SECURITY.md names its tests in comments: `<!-- FILE: TITLE -->`.

const { readSource } = require('../../support/repository.js');

const policy = readSource('SECURITY.md');
const [, promises] = /^## What we promise\n(.*?)^## /ms.exec(policy);

it('SECURITY.md cites a test for each guarantee', () => {
    const bullets = promises.split(/^(?=- )/m).slice(1);

    expect(bullets.length).toBeGreaterThan(0);
    expect(bullets.filter(bullet => !bullet.includes('<!--'))).toEqual([]);
});

it.each([...policy.matchAll(/<!-- (\S+): (.*?) -->/g)].map(([, ...test]) => test))(
    '%s contains the test "%s"',
    (file, title) => {
        expect(readSource(file).includes(title)).toBe(true);
    },
);
