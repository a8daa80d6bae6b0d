'use strict';

const { aPacket, advance, setUp, settle, startQueue, throwing } = require('./setup.js');

const FAILURE = new Error('mail is down');
const HANDLER_TIMEOUT_MS = 2000;

/** Starts a queue whose listener hides errors, as @imqueue/job's does. */
async function startWorker(wrap) {
    const context = await startQueue({}, { atLeastOnce: true, handlerTimeout: HANDLER_TIMEOUT_MS });
    const onPop = wrap(context.manager);
    const results = [];

    context.handler.mockImplementation(async ({ job }) => {
        results.push(await onPop(job).catch(error => error));
    });
    return {
        ...context,
        deliver: (...bodies) => context.native.deliver(bodies.map(message => aPacket({ message }))),
        outcomes: () => context.native.outcomes.map(({ outcome }) => outcome),
        results,
    };
}

describe('withRetries()', () => {
    it('needs atLeastOnce and a function', () => {
        expect(() => setUp().manager.withRetries(() => {})).toThrow('"atLeastOnce"');
        expect(() => setUp({ atLeastOnce: true }).manager.withRetries(Promise.resolve())).toThrow(
            'the handler must be a function',
        );
    });

    it('passes on the arguments, `this` and the result', async () => {
        const handler = jest.fn(() => 250);
        const worker = { handler: setUp({ atLeastOnce: true }).manager.withRetries(handler) };

        expect(await worker.handler('a', 'b')).toBe(250);
        expect([handler.mock.calls, handler.mock.contexts]).toEqual([[['a', 'b']], [worker]]);
    });

    it.each([
        ['throws', throwing(FAILURE), FAILURE],
        ['rejects', () => Promise.reject(FAILURE), FAILURE],
        ['rejects without a reason', () => Promise.reject(), undefined],
    ])('fails a job whose handler %s, and hides that from job', async (_, handler, reason) => {
        const worker = await startWorker(manager => manager.withRetries(handler));

        await worker.deliver({ delay: 5, job: 'text' });
        expect([worker.outcomes(), worker.results]).toEqual([['failed'], [undefined]]);
        expect(worker.onError.mock.calls).toEqual([[reason, 'OnMessage']]);
        expect(worker.logged('error', 'handlerFailed')).toHaveLength(1);
        expect(worker.manager.stats().queues.Work.failed).toBe(1);
    });

    it('only fails the job that threw, among equal ones that run together', async () => {
        const runs = [Promise.withResolvers(), Promise.withResolvers()];
        const waiting = [...runs];
        const worker = await startWorker(manager =>
            manager.withRetries(() => waiting.shift().promise),
        );
        const [[first], [second]] = [
            await worker.deliver({ job: 1 }),
            await worker.deliver({ job: 1 }),
        ];

        runs[0].reject(FAILURE);
        await settle();
        runs[1].resolve();
        await settle();
        expect(worker.native.outcomes).toMatchObject([
            { id: first, outcome: 'failed' },
            { id: second, outcome: 'finished' },
        ]);
    });

    it.each([
        ['retries a job that fails within its ttl', 5000, 'failed'],
        ['drops a job whose ttl runs out before it fails', 500, 'finished'],
    ])('%s', async (_, ttl, outcome) => {
        const run = Promise.withResolvers();
        const worker = await startWorker(manager => manager.withRetries(() => run.promise));

        await worker.deliver({ expire: Date.now() + ttl, job: {} });
        await advance(1000);
        run.reject(FAILURE);
        await settle();
        expect(worker.outcomes()).toEqual([outcome]);
        expect(worker.onError).toHaveBeenCalledTimes(1);
    });

    it('does not take a plain job\'s own "expire" for a ttl', async () => {
        const { handler, manager, native } = await startQueue({}, { atLeastOnce: true });

        handler.mockImplementation(manager.withRetries(throwing(FAILURE)));
        await native.deliver([aPacket({ message: { expire: 1 } })]);
        expect(native.outcomes).toMatchObject([{ outcome: 'failed' }]);
    });

    it.each([
        ['asks too late to be rescheduled, and is retried', 1000, 'failed'],
        ['succeeds late, and is done', undefined, 'finished'],
    ])('a job that timed out %s', async (_, delay, outcome) => {
        const run = Promise.withResolvers();
        const worker = await startWorker(manager => manager.withRetries(() => run.promise));

        await worker.deliver({ job: {} });
        await advance(HANDLER_TIMEOUT_MS);
        run.resolve(delay);
        await settle();
        expect([worker.results, worker.outcomes()]).toEqual([[undefined], [outcome]]);
    });

    it.each([
        ['is called after an await', wrapped => job => Promise.resolve(job).then(wrapped)],
        ['is not awaited', wrapped => async job => void wrapped(job).catch(() => {})],
    ])('says that it cannot retry a job if it %s', async (_, wrap) => {
        const run = Promise.withResolvers();
        const worker = await startWorker(manager => wrap(manager.withRetries(() => run.promise)));

        await worker.deliver({ job: {} });
        run.reject(FAILURE);
        await settle();
        expect(worker.logged('error', 'handlerFailed')).toEqual([
            expect.stringMatching(/withRetries\(\) cannot retry .*mail is down/),
        ]);
    });

    it("finishes a job that returned its delay without waiting for the copy, so it can't time out", async () => {
        const { handler, manager, native, queue } = await startQueue({}, { atLeastOnce: true });
        const onPop = manager.withRetries(() => 1000);

        native.isBusy = true;
        handler.mockImplementation(async body => queue.send('Work', body, await onPop(body.job)));
        const [id] = await native.deliver([aPacket({ message: { job: 1 } })]);

        expect(native.sent).toMatchObject([{ answers: id, delay: 1000, waits: true }]);
        expect(native.outcomes).toMatchObject([{ outcome: 'finished' }]);
    });

    it('rethrows outside of a queue', async () => {
        const { manager } = setUp({ atLeastOnce: true });

        await expect(manager.withRetries(throwing(FAILURE))()).rejects.toBe(FAILURE);
    });
});
