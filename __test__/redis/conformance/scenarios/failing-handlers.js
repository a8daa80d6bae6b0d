'use strict';

// Handlers that throw or reject, and jobs that ask to run again.

const { times } = require('../../../../harness/helpers.js');
const { sleep } = require('../../../../harness/wait.js');
const { runNode } = require('../../../support/run-node.js');
const {
    SAFE,
    failureCounts,
    lastingKeys,
    leases,
    onAll,
    scenario,
    withoutBackoff,
} = require('./helpers.js');

const AT_LEAST_ONCE = { manager: { atLeastOnce: true } };

const statsOf = (world, queue = 'Work') => world.manager.stats().queues[queue];
const deadLetters = async world =>
    (await onAll(world, 'LRANGE', 'imq:Work:dead-letters', 0, -1)).flat();

function throwError() {
    throw new Error('the database is down');
}

/** Starts a worker whose only `message` listeners are `handlers`. */
async function startWorker(world, handlers, options) {
    const worker = world.createQueue('Work', options).removeAllListeners('message');

    handlers.forEach(handler => worker.on('message', handler));
    return worker.start();
}

const FAILURES = {
    throws: throwError,
    'throws undefined'() {
        throw undefined;
    },
    rejects: () => sleep(5).then(throwError),
    'rejects with null': () => Promise.reject(null),
    // oxlint-disable-next-line unicorn/no-thenable -- a query builder is a typical example
    'returns a thenable that rejects': () => ({ then: (_, reject) => reject(new Error('no')) }),
};

exports['failing handlers: a job is retried however its handler fails'] = scenario(async world => {
    const ways = Object.values(FAILURES);
    const failed = new Set();
    const handler = job =>
        failed.has(job.number) ? world.receive(job) : failed.add(job.number) && ways[job.way]();
    const worker = await startWorker(world, [handler]);

    // Another listener's success must not hide the failure, whether it comes first or last.
    for (const addListener of [() => {}, worker.on, worker.prependListener]) {
        addListener.call(worker, 'message', async () => {});
        await Promise.all(ways.map((_, way) => worker.send('Work', { ...world.message(), way })));
        await world.expectEqual('every job succeeds', () => world.lost, 0);
    }
    await world.expectEqual('no lease is left', () => leases(world), []);
    await world.expectEqual('no failure count is left', () => failureCounts(world), []);
    const { failed: failures, handled, retries } = statsOf(world);

    world.checkEqual('stats() counts them', [failures, retries, handled], [15, 15, 30]);
}, AT_LEAST_ONCE);

exports['failing handlers: 5,000 waiting jobs outlast a 5 s database outage'] = scenario(
    async (world, broker) => {
        let isDown = true;

        await world.push(broker, 5000);
        await startWorker(world, [async job => (isDown ? throwError() : world.receive(job))]);
        await sleep(5000);
        isDown = false;
        await world.expectEqual(
            'every job either succeeds or is kept',
            withoutBackoff(world, async () => world.lost - (await deadLetters(world)).length),
            0,
        );
        // A job has about a 1 in 400 chance that all of its backoffs add up to less than 5 s.
        world.checkBelow('few jobs become dead letters', world.lost, 50);
        (await deadLetters(world)).forEach(packet => world.receive(JSON.parse(packet).message));
    },
    { manager: { atLeastOnce: true, concurrency: 50 } },
);

exports['failing handlers: a job that fails five times is kept until it is requeued'] = scenario(
    async (world, ...brokers) => {
        const runs = times(20, () => 0);
        let isFixed = false;
        const handler = job => (isFixed ? world.receive(job) : throwError(++runs[job.number - 1]));
        const worker = await startWorker(world, [handler]);

        await Promise.all(runs.map((_, index) => world.send(worker, index % 2 ? 50 : 0)));
        await world.expectEqual(
            'the jobs become dead letters',
            withoutBackoff(world, async () => (await deadLetters(world)).length),
            20,
            30_000,
        );
        world.checkEqual('each one runs five times', new Set(runs), new Set([5]));
        await world.expectMatch('they are logged', () => world.warnings, /five failed attempts/);

        isFixed = true;
        const list = brokers.map(({ host, port }) => `${host}:${port}`).join();
        const cli = require.resolve('../../../../lib/cli/index.js');
        const { stdout } = await runNode([cli, 'requeue', 'Work', '--brokers', list]);

        world.checkMatch('the CLI requeues them', stdout, 'Requeued 20 messages');
    },
    AT_LEAST_ONCE,
);

for (const [mode, options] of Object.entries({ 'by default': {}, 'with safeDelivery': SAFE })) {
    exports[`failing handlers: a failure is counted but not retried ${mode}`] = scenario(
        async world => {
            const ways = Object.values(FAILURES);
            const handler = job => (world.receive(job), ways[job.number - 1]());
            const worker = await startWorker(world, [handler], options);

            await Promise.all(ways.map(() => world.send(worker)));
            await world.expectEqual('stats() counts them', () => statsOf(world)?.failed, 5);
            await world.destroy(worker);
            world.checkEqual('nothing is left in Redis', await lastingKeys(world), []);
        },
    );
}

exports['failing handlers: a job is retried even if it has already sent its next page'] = scenario(
    async world => {
        const pages = [];
        const handler = async job => {
            const { page } = job;

            if (page === 1) {
                await worker.send('Work', Object.assign(job, { page: 2 }));
            }
            return pages.push(page) === 1 && throwError();
        };
        const worker = await startWorker(world, [handler]);

        await worker.send('Work', { page: 1 });
        await world.expectEqual('the first page runs again', () => pages.toSorted(), [1, 1, 2, 2]);
        world.receive(world.message());
    },
    AT_LEAST_ONCE,
);

/** rpc can't build an error reply for any of these. */
const UNANSWERABLE = {
    undefined: () => Promise.reject(),
    null() {
        throw null;
    },
    BigInt: argument => throwError((argument.id = 1n)),
    circular: argument => throwError((argument.self = argument)),
};

for (const isHidden of [false, true]) {
    exports[
        `failing handlers: a call fails at once if rpc can't build a reply${isHidden ? ' and hides that' : ''}`
    ] = scenario(async world => {
        const { Calculator } = require('../../../../harness/calculator.js');
        const service = world.own(new Calculator(world.options));
        const [listener] = service.imq.listeners('message');
        const client = await world.client();

        Calculator.prototype.double = argument => {
            world.receive(argument);
            return UNANSWERABLE[argument.way](argument);
        };
        if (isHidden) {
            // rpc 3 does this itself.
            service.imq.off('message', listener);
            service.imq.on('message', (...args) => listener(...args).catch(() => {}));
        }
        await service.start();
        for (const way of Object.keys(UNANSWERABLE)) {
            const call = client.double({ ...world.message(), way }).catch(error => {
                world.checkEqual('the error has a code', error.code, 'ERR_UNSENDABLE_REPLY');
                world.checkMatch('it names the method', error.message, 'Calculator.double()');
            });

            await world.resolves(`the call that fails with ${way}`, call);
        }
        await world.expectEqual('no lease is left', () => leases(world), []);
        const { failed, retries } = statsOf(world, 'Calculator');

        world.checkEqual('they are counted, but not retried', [failed, retries], [4, 0]);
        world.checkMatch('they are logged', world.warnings, /unsendableReply/);
    }, AT_LEAST_ONCE);
}

exports['failing handlers: a plain listener can still answer a call after it returns'] = scenario(
    async world => {
        const queue = world.createQueue('Calculator').removeAllListeners('message');
        const answer = (request, to) =>
            queue.send(request.from, { to, data: 2 * request.args[0], error: null, request });

        await queue.on('message', async (...args) => void setTimeout(answer, 50, ...args)).start();
        await world.resolves('the call', world.call(await world.client()));
    },
    AT_LEAST_ONCE,
);
