'use strict';

// Runs the code in docs/jobs.md and docs/retries.md, with only its imports and UDP port replaced.

const { once } = require('node:events');

const { times } = require('../../../../harness/helpers.js');
const imqueue = require('../../../../harness/imqueue.js');
const { readSource } = require('../../../support/repository.js');

const AsyncFunction = (async () => {}).constructor;

function codeUnder(heading) {
    const [, code] = new RegExp(`^#+ ${heading}$.*?\`\`\`js\n(.*?)\`\`\``, 'ms').exec(
        readSource('docs/jobs.md') + readSource('docs/retries.md'),
    );

    return code.replaceAll(/^import .*/gm, '');
}

/** Runs `code` with the variables in `scope`, along with core's queue class. */
function run(world, code, scope) {
    function ClusteredRedisQueue(name, options) {
        const { logger } = world.options;

        return world.own(new imqueue.core.ClusteredRedisQueue(name, { ...options, logger }));
    }
    const variables = { ClusteredRedisQueue, ...scope };

    return new AsyncFunction(...Object.keys(variables), code)(...Object.values(variables));
}

/** Runs a recipe that adds a handler to `queue`, and starts that queue. */
async function startRecipe(world, code, scope) {
    const queue = world.createQueue('Jobs').removeAllListeners('message');

    await run(world, code, { manager: world.manager, queue, ...scope });
    return queue.start();
}

/** Like `startRecipe`, but in a child process whose manager has these options. */
function spawnRecipe(world, code, options) {
    const child = world.process(
        `${code}
        process.on('message', () => process.send(manager.stats()));
        await queue.start();`,
        { manager: options, name: 'Jobs' },
    );

    return {
        async stats() {
            child.send('stats');
            return (await once(child, 'message'))[0];
        },
        async terminate() {
            child.kill('SIGTERM');
            await once(child, 'exit');
        },
    };
}

/** Sends jobs to the recipes' queue, and waits until they're confirmed. */
async function storeJobs(world, count, padding) {
    const sender = await world.queue({ name: 'Sender' });

    await Promise.all(times(count, () => sender.send('Jobs', { ...world.message(), padding })));
    await world.manager.flush();
}

module.exports = { codeUnder, run, spawnRecipe, startRecipe, storeJobs };
