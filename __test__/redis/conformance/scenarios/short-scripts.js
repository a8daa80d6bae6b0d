'use strict';

// Scripts that start, send and end before they've heard their first heartbeat.

const { times } = require('../../../../harness/helpers.js');
const { sleep } = require('../../../../harness/wait.js');
const { WITH_JOB, startProgram } = require('./program-helpers.js');

/** How a script ends, and a time in ms that outlasts what that ending gives a silent broker. */
const ENDS = {
    'destroy()': ['await mustFinish(jobQueue.destroy()); process.exit();', 5300],
    'process.exit()': ['process.exit();', 1300],
};

for (const [name, [end, patience]] of Object.entries(ENDS)) {
    // The first heartbeat comes `delay` ms after the script has said `word`.
    for (const [when, word, delay] of [
        ['while start() waits', 'starting', 1300],
        ['after start() has stopped waiting', 'pushed', patience],
    ]) {
        exports[`short scripts: jobs survive ${name} if the first heartbeat comes ${when}`] = {
            brokers: 0,
            async run(world) {
                const broker = await world.fleet.add({ announce: false });
                // @imqueue/job can't use core's manager, so the control is given the broker.
                const direct = `delete options.clusterManagers; Object.assign(options, { host: '${broker.host}', port: ${broker.port} });`;
                const script = startProgram(
                    world,
                    `${WITH_JOB}
                    ${world.isControl ? direct : ''}
                    const jobQueue = publisher();
                    say('starting');
                    await jobQueue.start();
                    messages.forEach(job => jobQueue.push(job));
                    say('pushed');
                    ${end}`,
                    { messages: times(160, () => world.message()), name: null },
                );

                await script.said(word);
                await sleep(delay);
                await broker.announce();
                await script.ended(0);
                for (const packet of await broker.call('LRANGE', 'imq-job:Work', 0, -1)) {
                    world.receive(JSON.parse(packet).message.job);
                }
            },
        };
    }
}
