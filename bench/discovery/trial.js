'use strict';

// The process of one trial: measures one metric of one subject.

const { setTimeout: sleep } = require('node:timers/promises');

const metrics = require('./metrics');
const { Subject } = require('./subject');

const settings = JSON.parse(process.argv[2]);
const metric = metrics.find(({ name }) => name === settings.metric);

/** The argument of `measure`. */
const tools = {
    quick: settings.quick,
    subject: new Subject(settings),
    sleep,
    announce,
    settle,
};

// The parent was stopped. A manager would keep this process alive.
process.once('disconnect', () => process.exit(1));

metric.measure(tools).then(
    result => finish({ result }),
    error => finish({ error: error.stack }),
);

/** Lets the parent send announcements, and resolves with their number. */
function announce(brokers, rate, seconds) {
    return new Promise(resolve => {
        process.once('message', ({ sent }) => resolve(sent));
        process.send({ announce: { brokers, rate, seconds } });
    });
}

/** Waits until earlier work no longer changes what is measured. */
async function settle(ms = 500) {
    for (let round = 0; round < 3; round += 1) {
        global.gc();
        await sleep(ms / 3);
    }
}

/** Ends the process, even if a manager still runs. */
function finish(outcome) {
    process.send(outcome, () => process.exit());
}
