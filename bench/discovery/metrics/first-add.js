'use strict';

const { Cluster } = require('../subject');

/** The time from the constructor of a manager until its cluster gets a broker. */
module.exports = {
    // It takes only milliseconds, so other work of the machine changes the result a lot.
    repeats: 3,
    subjects: ['ours', 'peer'],
    rows: [
        {
            title: 'constructor to first add',
            unit: 'ms',
            key: 'firstAdd',
            target: { ratio: 1 / 10 },
            noisy: true,
        },
    ],

    async measure({ announce, settle, sleep, subject }) {
        await subject.load();
        await settle();
        // Announce it so often that the manager need not wait.
        const announced = announce(1, 5000, 2);
        await sleep(500);

        // Not `performance`: Node.js loads it at the first use, which may be in the manager.
        const start = process.hrtime.bigint();
        const end = await new Promise(resolve => {
            const onAdd = () => resolve(process.hrtime.bigint());
            subject.createManager().init(new Cluster(onAdd));
        });
        await announced;
        return { firstAdd: Number(end - start) / 1e6 };
    },
};
