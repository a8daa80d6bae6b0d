'use strict';

const { CLIENT, aPacket, advance, settle, startQueue } = require('./setup.js');

const NONE = { answered: 0, error: 0, failed: 0, timeout: 0 };
const REQUEST = { args: [], from: CLIENT, method: 'add' };

async function startClient(queueOptions) {
    const { createQueue, manager, native, queue } = await startQueue({
        callTimeout: 1000,
        name: CLIENT,
        ...queueOptions,
    });

    return {
        call: (delay, onError) => queue.send('Orders', REQUEST, delay, onError),
        counts: () => manager.stats().calls.Orders,
        createQueue,
        manager,
        native,
        queue,
        reply: (to, error = null) => native.deliverReplies([aPacket({ message: { error, to } })]),
    };
}

describe('stats().calls', () => {
    it('counts results, errors and dead letters separately, and never times them out', async () => {
        const { call, counts, reply } = await startClient();
        const ids = [await call(), await call(), await call()];

        expect(counts()).toEqual(NONE);
        await reply(ids[0]);
        await reply(ids[1], { code: 'IMQ_RPC_CALL_ERROR' });
        await reply(ids[2], { code: 'ERR_DEAD_LETTER' });
        await advance(1000);
        expect(counts()).toEqual({ answered: 1, error: 1, failed: 1, timeout: 0 });
    });

    it.each([
        ['callTimeout', 0, 1000],
        ['callTimeout if the delay is negative', -500, 1000],
        ['callTimeout plus the delay', 5000, 6000],
    ])('counts a timeout after %s, and ignores a late reply', async (_, delay, deadline) => {
        const { call, counts, reply } = await startClient();
        const id = await call(delay);

        await advance(deadline - 1);
        expect(counts()).toEqual(NONE);
        await advance(1);
        await reply(id);
        expect(counts()).toEqual({ ...NONE, timeout: 1 });
    });

    it.each([
        ['no callTimeout', undefined, 0],
        ["a delay beyond the range of Node's timers", 1000, 2 ** 32],
    ])('keeps waiting for a call with %s', async (_, callTimeout, delay) => {
        const { call, counts, reply } = await startClient({ callTimeout });
        const id = await call(delay);

        await advance(86_400_000);
        await reply(id);
        expect(counts()).toEqual({ ...NONE, answered: 1 });
    });

    it('starts the timeout when send() resolves, as rpc does', async () => {
        const { call, counts, native } = await startClient();

        native.isBusy = true;
        call();
        await advance(5000);
        await native.emit('onAccepted', [native.sent[0].seq]);
        await advance(999);
        expect(counts()).toEqual(NONE);
        await advance(1);
        expect(counts()).toEqual({ ...NONE, timeout: 1 });
    });

    it("doesn't start a timeout until the caller's loop has ended", async () => {
        const { call, counts, reply } = await startClient();
        const sent = call();

        jest.advanceTimersByTime(5000);
        await reply(await sent);
        expect(counts()).toEqual({ ...NONE, answered: 1 });
    });

    it('keeps counting while the manager stops and restarts between clients', async () => {
        const { call, counts, createQueue, manager, queue } = await startClient();

        await call();
        await Promise.all([queue.destroy(), manager.destroy()]);
        await advance(1000);
        expect(counts()).toEqual({ ...NONE, timeout: 1 });
        await createQueue({ callTimeout: 1000, name: CLIENT }).send('Orders', REQUEST);
        await advance(1000);
        expect(counts()).toEqual({ ...NONE, timeout: 2 });
    });

    it('counts a call that no broker accepts as failed, and still tells the caller', async () => {
        const { call, counts, native } = await startClient();
        const onError = jest.fn();

        await call(0, onError);
        native.isBusy = true;
        const rejected = call().catch(error => error.code);

        await settle();
        await native.fail(native.sent);
        await advance(1000);
        expect(onError.mock.calls).toMatchObject([[{ code: 'ERR_NO_BROKER' }]]);
        expect(await rejected).toBe('ERR_NO_BROKER');
        expect(counts()).toEqual({ ...NONE, failed: 2 });
    });

    it("counts a call that can't be encoded as failed", async () => {
        const { counts, queue } = await startClient();

        await expect(queue.send('Orders', { ...REQUEST, args: [1n] })).rejects.toThrow('BigInt');
        expect(counts()).toEqual({ ...NONE, failed: 1 });
    });

    it("isn't changed by later calls once it has been read", async () => {
        const { call, counts, reply } = await startClient();
        const id = await call();
        const before = counts();

        await reply(id);

        expect(before).toEqual(NONE);
    });

    it("doesn't keep the process alive for a call, and clears its timer on a reply", async () => {
        const { call, reply } = await startClient();
        const timers = jest.getTimerCount();
        const setTimer = jest.spyOn(globalThis, 'setTimeout');

        await reply(await call());

        expect(setTimer.mock.results.map(({ value }) => value.hasRef())).toEqual([false]);
        expect(jest.getTimerCount()).toBe(timers);
        setTimer.mockRestore();
    });

    it('ignores jobs, and replies to calls that it never made', async () => {
        const { manager, queue, reply } = await startClient();

        await queue.send('Orders', { job: 1 });
        await reply('an earlier process');
        expect(manager.stats().calls).toEqual({});
    });

    it('names 1,000 services, and counts the rest together', async () => {
        const { manager, queue } = await startClient();
        const names = Array.from({ length: 1002 }, (_, index) => `Tenant${index}`);

        await Promise.all([...names, 'Tenant0'].map(name => queue.send(name, REQUEST)));
        await advance(1000);
        const { calls } = manager.stats();

        expect(Object.keys(calls)).toEqual([...names.slice(0, 1000), '(other)']);
        expect([calls.Tenant0.timeout, calls['(other)'].timeout]).toEqual([2, 2]);
    });
});
