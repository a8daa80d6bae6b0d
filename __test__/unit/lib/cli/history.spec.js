'use strict';

const { execFileSync } = require('node:child_process');

const { History } = require('../../../../lib/cli/commands/serve/history.js');

it('keeps a full history of 1,000 queues in under 8 MB', () => {
    const script = `
        const { History } = require(process.argv[1]);
        const history = new History();
        const heapUsed = () => (gc(), process.memoryUsage().heapUsed);
        const before = heapUsed();

        for (let second = 0; second < 400; second++) {
            history.record(Array.from({ length: 1000 }, (_, index) => ['Queue' + index, index]));
        }
        history.record([['New', 1], ['Queue7', 2]]);
        console.log(JSON.stringify({ bytes: heapUsed() - before, ...history.toJSON() }));`;
    const path = require.resolve('../../../../lib/cli/commands/serve/history.js');
    const { bytes, series } = JSON.parse(
        execFileSync(process.execPath, ['--expose-gc', '-e', script, path]),
    );

    expect(bytes).toBeLessThan(8e6);
    expect(series.map(({ values }) => values.slice(-2))).toEqual([
        [null, 1],
        [7, 2],
    ]);
});

it('follows each series by name when the order changes, and keeps zeros', () => {
    const history = new History();

    expect(history.toJSON()).toEqual({ series: [], times: [] });
    history.record(Object.entries({ a: 0, b: 1, c: 2 }));
    history.record(Object.entries({ a: 3, d: 4, b: 5 }));
    expect(history.toJSON()).toEqual({
        series: [
            { name: 'a', peak: 3, values: [0, 3] },
            { name: 'd', peak: 4, values: [null, 4] },
            { name: 'b', peak: 5, values: [1, 5] },
        ],
        times: [expect.any(Number), expect.any(Number)],
    });
});
