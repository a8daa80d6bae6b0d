'use strict';

// Scenarios for run.spec.js, most of which exit with code 0 before their end. They aren't part of
// the suite, so the runner's process has to preload this file to find them.

const { SCENARIOS } = require('./scenarios/index.js');

const env = { NODE_OPTIONS: `${process.env.NODE_OPTIONS ?? ''} -r ${JSON.stringify(__filename)}` };
const forever = () => new Promise(() => {});

/** Hangs once nothing keeps the process alive. */
async function hang(world, queue) {
    await world.destroy(queue);
    await world.manager.destroy();
    await world.fleet.stop();
    await forever();
}

async function terminate() {
    process.kill(process.pid, 'SIGTERM');
    await forever();
}

/** Delivers one message, so that only `ending` can fail the scenario. */
const endingWith = ending => ({
    brokers: 1,
    env,
    async run(world) {
        const queue = await world.queue();

        await world.send(queue);
        await world.expect('the message arrives', () => world.lost === 0);
        await ending(world, queue);
    },
});

const UNFINISHED = {
    hangs: endingWith(hang),
    'gets SIGTERM': endingWith(terminate),
    'calls process.exit()': endingWith(() => process.exit()),
    'hangs in its cleanup': endingWith((world, queue) => world.defer(() => hang(world, queue))),
    'calls process.exit() in its cleanup': endingWith(world => world.defer(() => process.exit())),
    'has a stock queue, and calls process.exit() in its cleanup': endingWith(async world => {
        await world.stockQueue('Other');
        world.defer(() => process.exit());
    }),
    // The duplicate makes the runner compare with the control, whose early exit loses a message.
    'calls process.exit() in its control run': endingWith(world => {
        if (world.isControl) {
            world.message();
            process.exit();
        }
        world.allowedDuplicates = 1;
        world.duplicated = 1;
    }),
};

Object.assign(SCENARIOS, UNFINISHED, { 'reaches its end': endingWith(() => {}) });

exports.UNFINISHED = Object.keys(UNFINISHED);
