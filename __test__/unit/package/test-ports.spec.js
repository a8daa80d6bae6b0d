'use strict';

const { JEST_WORKERS, freePort } = require('../../support/ports.js');

afterEach(() => jest.restoreAllMocks());

it('freePort gives each Jest worker its own range', async () => {
    const ranges = [];

    for (let worker = 1; worker <= JEST_WORKERS; worker += 1) {
        jest.replaceProperty(process, 'env', { ...process.env, JEST_WORKER_ID: String(worker) });
        const ports = await Promise.all(Array.from({ length: 10 }, freePort));

        ranges.push([Math.min(...ports), Math.max(...ports)]);
    }
    const bounds = ranges.sort(([a], [b]) => a - b).flat();

    expect(bounds).toEqual(bounds.toSorted((a, b) => a - b));
});
