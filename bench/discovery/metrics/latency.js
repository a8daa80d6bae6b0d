'use strict';

const { Cluster } = require('../subject');

const RATE = 400;
const SECONDS = 10;

/** At first, V8 compiles the code that adds and removes brokers. These seconds do not count. */
const WARM_UP_SECONDS = 10;

/** The time from the first announcement of a broker until the cluster gets it. */
module.exports = {
    subjects: ['ours', 'peer'],
    rows: [
        {
            title: 'datagram to add, p50',
            unit: 'ms',
            key: 'p50',
        },
        {
            title: 'datagram to add, p99',
            unit: 'ms',
            key: 'p99',
            target: { ratio: 1 },
            noisy: true,
        },
    ],

    async measure({ announce, quick, settle, sleep, subject }) {
        await subject.load();
        const latencies = [];
        // The clocks are the same in all processes.
        const onAdd = ({ id }) => latencies.push(Number(process.hrtime.bigint() - BigInt(id)));
        subject.createManager().init(new Cluster(onAdd));
        await settle(1500);

        const warmUp = quick ? 1 : WARM_UP_SECONDS;
        await announce('new', RATE, warmUp + (quick ? 3 : SECONDS));
        await sleep(500);
        const sorted = latencies.slice(warmUp * RATE).sort((a, b) => a - b);
        const percentile = part => sorted[Math.floor(part * sorted.length)] / 1e6;

        return {
            p50: percentile(0.5),
            p99: percentile(0.99),
        };
    },
};
