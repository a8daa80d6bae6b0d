'use strict';

// The README's headline figures must match the latest benchmark results. For its code, see
// __test__/release/packaging/readme.spec.js.

const { calls, failover } = require('../../../docs/gain.json');
const { readSource } = require('../../support/repository.js');

const readme = readSource('README.md');

/** Returns the first value in a row of the first table that has this label. */
const benchmark = label =>
    new RegExp(`^\\| ${label}[^|]*\\| ([\\d,]+)`, 'm').exec(readSource('docs/benchmarks.md'))[1];

describe('the README', () => {
    it('quotes the same losses to a full broker as the chart', () => {
        const [core, ours] = failover.rows['runs out of memory'];

        expect(ours).toBe(0);
        expect(readme).toContain(`core loses ${core.toLocaleString('en')} of`);
    });

    it('quotes the same call throughput as the chart', () => {
        const [, [core, ours]] = Object.entries(calls.rows).find(([label]) =>
            label.startsWith('1 ms RTT, 256 in flight'),
        );

        expect(readme).toContain(`${(ours / core).toFixed(1)} times core's call throughput`);
    });

    it('quotes the same job throughput as docs/benchmarks.md', () => {
        const [ours, bullmq] = ['This package, with `atLeastOnce`', 'BullMQ'].map(benchmark);

        expect(readme).toContain(
            `${ours} at-least-once jobs per second, against BullMQ's ${bullmq}`,
        );
    });
});
