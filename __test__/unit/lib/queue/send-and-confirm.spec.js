'use strict';

const { CLIENT, ENDPOINT, isPending, setUp, settle, startQueue, throwing } = require('./setup.js');
const { aServer } = require('../../../support/fake-package.js');

const idOf = sent => JSON.parse(sent.packet).id;

/** Like `startQueue`, plus a `send` that resolves with the job's ID or its error. */
async function start() {
    const context = await startQueue();
    const { manager, native, queue } = context;

    return {
        ...context,
        confirm: index => native.emit('onConfirmed', [native.sent[index].seq]),
        send: (sender = queue) => manager.sendAndConfirm(sender, 'Other', {}).catch(error => error),
    };
}

it.each([false, true])("settles with its own job's outcome (busy: %p)", async isBusy => {
    const { confirm, native, send } = await start();

    native.isBusy = isBusy;
    const [waiting, failing, stored] = [send(), send(), send()];

    await native.fail([native.sent[1]], 'ERR_OUTCOME_UNKNOWN');
    await Promise.all([0, 2].map(index => native.emit('onAccepted', [native.sent[index].seq])));
    await confirm(2);
    expect(await failing).toMatchObject({ code: 'ERR_OUTCOME_UNKNOWN' });
    expect(await stored).toBe(idOf(native.sent[2]));
    expect(await isPending(waiting)).toBe(true);
});

it('asks to be woken for its own job only, and never polls', async () => {
    const { native, queue, send } = await start();
    const strictMock = new Proxy(() => {}, { get: throwing(new Error('unknown property')) });

    send();
    await queue.send('Other', {}, 0, jest.fn());
    await queue.send('Other', {}, 0, strictMock);
    await queue.send('Other', {});
    await settle();
    expect(native.sent.map(sent => sent.tracking)).toEqual(['eager', 'lazy', 'lazy', 'off']);
    expect(native.requests.flush).toEqual([]);
});

it.each(['is confirmed', 'fails'])('yields to the event loop after a job %s', async outcome => {
    const { confirm, native, send } = await start();
    const order = [];
    const finish = index =>
        outcome === 'fails' ? native.fail([native.sent[index]]) : confirm(index);

    [1, 2].forEach(number => send().then(() => order.push(number)));
    await settle();
    setImmediate(() => order.push('other work'));
    finish(0);
    native.environment.wake();
    await finish(1);
    expect(order).toEqual([1, 'other work', 2]);
});

it.each(['is confirmed', 'fails'])('keeps the process alive until the job %s', async outcome => {
    const { confirm, listener, native, queue, send } = await start();

    listener.reports('remove', aServer(), 'lapsed').wake();
    await native.emit('onLost', ENDPOINT);
    send();
    await settle();
    expect(native.environment.isReferenced).toBe(true);
    await (outcome === 'fails' ? native.fail(native.sent) : confirm(0));
    expect(native.environment.isReferenced).toBe(false);
    await queue.destroy();
    expect(native.close).toHaveBeenCalled();
});

describe('bad input', () => {
    it.each([
        [{ queue: undefined }, /^the queue must be .* got undefined/],
        [{ queue: 'Other' }, /^the queue must be .* got a string/],
        [{ name: CLIENT }, /^the queue must not be an rpc reply queue/],
        [{ to: undefined }, /^the destination must be .* got undefined/],
        [{ to: '' }, /^the destination must be .* got an empty string/],
        [{ to: CLIENT }, /^the destination must not be an rpc reply queue/],
        [{ job: 1n }, /BigInt/],
        ...['soon', NaN, Infinity, 2 ** 53, new Date(0)].map(delay => [
            { delay },
            /^the delay must be/,
        ]),
    ])('%p is rejected before anything is sent', async (given, message) => {
        const context = await startQueue({ name: given.name });
        const { delay, job, queue, to } = { job: {}, queue: context.queue, to: 'Other', ...given };

        await expect(context.manager.sendAndConfirm(queue, to, job, delay)).rejects.toThrow(
            message,
        );
        expect(context.native.sent).toEqual([]);
    });

    it("doesn't include a delay that has already passed", async () => {
        const { confirm, manager, native, queue } = await start();
        const result = manager.sendAndConfirm(queue, 'Other', {}, -5);

        await confirm(0);
        expect(await result).toBe(idOf(native.sent[0]));
    });

    it('includes a destroyed queue, which has no servers from core 3.5.2 on', async () => {
        const { send } = await start();
        const queue = { imqs: [], send: jest.fn() };

        expect((await send(queue)).message).toMatch(/was not sent.*destroy\(\)/);
        expect(queue.send).not.toHaveBeenCalled();
    });

    it('includes a discoveryOnly manager', async () => {
        const { manager } = setUp({ discoveryOnly: true });
        const send = jest.fn();

        await expect(manager.sendAndConfirm({ send }, 'Other', {})).rejects.toThrow(
            'discovery-only',
        );
        expect(send).not.toHaveBeenCalled();
    });
});

describe('a stub or wrapper on send()', () => {
    it.each([
        ['returns nothing', () => () => {}],
        ['makes up an ID', () => async () => 'id'],
        ['drops the error handler', queue => (to, job) => queue.send(to, job)],
        ['replaces the error handler', queue => (to, job) => queue.send(to, job, 0, () => {})],
    ])('makes the call reject if it %s', async (_, wrap) => {
        const { queue, send } = await start();

        expect((await send({ send: wrap(queue) })).message).toMatch('stub or wrapper');
    });

    it.each([
        ['proxy', onError => new Proxy(onError, { apply() {} })],
        ['copy', onError => Object.assign(() => {}, onError)],
    ])("can't hide a failure behind a %s of the error handler", async (_, imitate) => {
        const { native, queue, send } = await start();
        const result = send({
            send: (to, job, delay, onError) => queue.send(to, job, delay, imitate(onError)),
        });

        await native.fail(native.sent);
        expect(await isPending(result)).toBe(false);
        expect((await result).message).toMatch('stub or wrapper');
    });

    it('passes on its own error', async () => {
        const { send } = await start();
        const error = new Error('mine');

        expect(await send({ send: throwing(error) })).toBe(error);
    });

    it('leaves no unhandled rejection if it throws after sending a job that fails', async () => {
        const { native, queue, send } = await start();
        const error = new Error('mine');
        const result = send({
            send(...args) {
                queue.send(...args);
                throw error;
            },
        });

        await native.fail(native.sent);
        expect(await result).toBe(error);
    });

    it("can't pass off an extra job as the caller's", async () => {
        const { native, queue, send } = await start();
        const [tracked, untracked] = [true, false].map(passesHandler =>
            send({
                send(to, job, delay, onError) {
                    queue.send('Audit', job, 0, onError);
                    return queue.send(to, job, delay, passesHandler ? onError : undefined);
                },
            }),
        );

        await native.emit(
            'onConfirmed',
            native.sent.filter(sent => sent.tracking === 'eager').map(sent => sent.seq),
        );
        expect(await tracked).toBe(idOf(native.sent[1]));
        expect((await untracked).message).toMatch('stub or wrapper');
    });

    it('can take its time and send several jobs, which must all be confirmed', async () => {
        const { confirm, native, queue, send } = await start();
        const result = send({
            async send(to, ...rest) {
                await new Promise(resolve => setImmediate(resolve));
                await queue.send(to, ...rest);
                await queue.send('Mirror', ...rest);
            },
        });

        await settle();
        await confirm(1);
        expect(await isPending(result)).toBe(true);
        await confirm(0);
        expect(await result).toBe(idOf(native.sent[0]));
    });
});
