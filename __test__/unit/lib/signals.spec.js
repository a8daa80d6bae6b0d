'use strict';

const { SIGNALS, aQueue, signal } = require('./fake-process.js');
const { advance, settle } = require('./queue/virtual-time.js');

function addQueue() {
    const { watchSignals } = require('../../../lib/shutdown/signals.js');
    const queue = aQueue();

    watchSignals(queue, true);
    return { ...queue, cancel: () => watchSignals(queue, false) };
}

describe('a signal', () => {
    it.each(SIGNALS)('waits for every queue to shut down, then exits: %s', async name => {
        const [fast, slow] = [addQueue(), addQueue()];
        let finish;

        slow.destroy.mockReturnValue(new Promise(resolve => (finish = resolve)));
        await signal(name);
        expect(fast.destroy).toHaveBeenCalledTimes(1);
        expect(process.exit).not.toHaveBeenCalled();
        finish();
        await settle();
        expect(process.exit.mock.calls).toEqual([[undefined]]);
    });

    it.each(['messages', 'events'])('exits with 1 if any queue lost %s meanwhile', async kind => {
        const [, { destroy, pool }] = [addQueue(), addQueue()];

        destroy.mockImplementation(() => (pool.counters.failures[kind] += 1));
        await signal();
        expect(process.exit.mock.calls).toEqual([[1]]);
    });

    it('is ignored if repeated within a second, and forces an exit after that', async () => {
        const { cancel, destroy } = addQueue();

        destroy.mockReturnValue(new Promise(() => {}));
        await advance(60_000);
        await signal();
        cancel();
        await advance(1000);
        await signal();
        expect(process.exit).not.toHaveBeenCalled();
        await advance(1);
        await signal('SIGINT');
        expect(process.exit.mock.calls).toEqual([[130]]);
        expect(destroy).toHaveBeenCalledTimes(1);
    });

    it.each(['on', 'once'])('is left to a listener added earlier with %s()', async method => {
        const counts = [];

        process[method]('SIGTERM', () => counts.push(process.listenerCount('SIGTERM')));
        const { warnIfStillStarted, destroy } = addQueue();

        await signal();
        // Many libraries only raise the signal again if they see no other listener.
        expect(counts).toEqual([method === 'on' ? 1 : 0]);
        await advance(2999);
        expect(warnIfStillStarted).not.toHaveBeenCalled();
        await advance(1);
        expect(warnIfStillStarted.mock.calls).toEqual([['SIGTERM']]);
        expect(destroy).not.toHaveBeenCalled();
        expect(process.exit).not.toHaveBeenCalled();
    });

    it('is handled if another listener removes all listeners and raises it again', async () => {
        const { destroy } = addQueue();

        process.on('SIGTERM', () => {});
        await signal();
        process.removeAllListeners('SIGTERM');
        await signal();
        expect(destroy).toHaveBeenCalledTimes(1);
        expect(process.exit).toHaveBeenCalledTimes(1);
    });

    it("leaves other code's removeListener observers in place", async () => {
        const [observer, listener] = [jest.fn(), jest.fn()];

        process.on('removeListener', observer).once('SIGTERM', listener);
        addQueue();
        await signal();

        // Node.js relies on this event to know when to stop catching a signal.
        expect(observer).toHaveBeenCalledWith('SIGTERM', expect.any(Function));
        expect(process.listeners('removeListener')).toContain(observer);
    });

    it("leaves no listener once a hook has destroyed the queues, so that it's raised again", async () => {
        const { cancel } = addQueue();

        process.once('SIGTERM', () => {});
        await signal();
        cancel();
        expect(process.listenerCount('SIGTERM')).toBe(0);
    });

    it('stops being caught once the last queue is gone', () => {
        const counts = () => SIGNALS.map(name => process.listenerCount(name));
        const [first, second] = [addQueue(), addQueue()];

        first.cancel();
        expect(counts()).toEqual([1, 1, 1]);
        second.cancel();
        expect(counts()).toEqual([0, 0, 0]);
    });
});
