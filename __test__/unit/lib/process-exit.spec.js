'use strict';

const { SIGNALS, signal } = require('./fake-process.js');
const { advance, settle } = require('./queue/virtual-time.js');

let processExit;

beforeEach(() => {
    processExit = require('../../../lib/native/process-exit.js');
});

function addTransport() {
    const hooks = { flush: jest.fn(), onException: jest.fn() };

    return { ...hooks, ...processExit.watchProcessExit(hooks) };
}

function addQueue(result = true) {
    const shutDown = jest.fn(async () => result);
    const onIgnored = jest.fn();

    return { cancel: processExit.shutDownOnSignal(shutDown, onIgnored), onIgnored, shutDown };
}

describe('on exit', () => {
    it.each([
        ["code 0 isn't a crash", 0, false],
        ["code 130 (SIGINT) isn't a crash", 130, false],
        ["code 143 (SIGTERM) isn't a crash", 143, false],
        ['code 1 counts as a crash', 1, true],
        ['code 137 counts as a crash', 137, true],
    ])('%s', (_, code, isError) => {
        const { flush } = addTransport();

        process.emit('exit', code);
        expect(flush.mock.calls).toEqual([[1000, isError, false]]);
    });

    it('all transports share a one-second flush deadline', () => {
        const transports = [addTransport(), addTransport(), addTransport()];

        transports.forEach(({ flush }) =>
            flush.mockImplementation(() => jest.advanceTimersByTime(600)),
        );
        process.emit('exit', 0);
        expect(transports.map(({ flush }) => flush.mock.lastCall[0])).toEqual([1000, 400, 0]);
    });

    it("a send during the exit doesn't extend the deadline", () => {
        const { flush, flushIfExiting } = addTransport();

        process.emit('exit', 0);
        jest.advanceTimersByTime(600);
        flushIfExiting();
        expect(flush.mock.calls.map(([timeoutMs]) => timeoutMs)).toEqual([1000, 400]);
    });

    it('a send only triggers a flush once the process is exiting, and never recursively', () => {
        const { flush, flushIfExiting } = addTransport();

        flush.mockImplementation(flushIfExiting);
        flushIfExiting();
        expect(flush).not.toHaveBeenCalled();
        process.emit('exit', 0);
        flushIfExiting();
        expect(flush).toHaveBeenCalledTimes(2);
    });

    it('transports are told whether a signal caused the exit', async () => {
        const { flush } = addTransport();

        addQueue();
        await signal();
        process.emit('exit', 0);
        expect(flush).toHaveBeenCalledWith(1000, false, true);
    });
});

it('only open transports are notified, and closing the last one removes the listeners', () => {
    const [closed, open] = [addTransport(), addTransport()];

    closed.remove();
    process.emit('uncaughtExceptionMonitor', new Error('failed'));
    process.emit('exit', 0);
    expect([closed.onException, closed.flush].map(hook => hook.mock.calls.length)).toEqual([0, 0]);
    expect([open.onException, open.flush].map(hook => hook.mock.calls.length)).toEqual([1, 1]);

    open.remove();
    expect(process.listenerCount('exit')).toBe(0);
    expect(process.listenerCount('uncaughtExceptionMonitor')).toBe(0);
});

describe('a signal', () => {
    it.each(SIGNALS)('waits for every queue to shut down, then exits: %s', async name => {
        const [fast, slow] = [addQueue(), addQueue()];
        let finish;

        slow.shutDown.mockReturnValue(new Promise(resolve => (finish = resolve)));
        await signal(name);
        expect(fast.shutDown).toHaveBeenCalledTimes(1);
        expect(process.exit).not.toHaveBeenCalled();
        finish(true);
        await settle();
        expect(process.exit.mock.calls).toEqual([[undefined]]);
    });

    it('exits with 1 if any queue lost a message', async () => {
        addQueue(true);
        addQueue(false);
        await signal();
        expect(process.exit.mock.calls).toEqual([[1]]);
    });

    it('is ignored if repeated within a second, and forces an exit after that', async () => {
        const { cancel, shutDown } = addQueue(new Promise(() => {}));

        await advance(60_000);
        await signal();
        cancel();
        await advance(1000);
        await signal();
        expect(process.exit).not.toHaveBeenCalled();
        await advance(1);
        await signal('SIGINT');
        expect(process.exit.mock.calls).toEqual([[130]]);
        expect(shutDown).toHaveBeenCalledTimes(1);
    });

    it.each(['on', 'once'])('is left to a listener added earlier with %s()', async method => {
        const counts = [];

        process[method]('SIGTERM', () => counts.push(process.listenerCount('SIGTERM')));
        const { onIgnored, shutDown } = addQueue();

        await signal();
        // Many libraries only raise the signal again if they see no other listener.
        expect(counts).toEqual([method === 'on' ? 1 : 0]);
        await advance(2999);
        expect(onIgnored).not.toHaveBeenCalled();
        await advance(1);
        expect(onIgnored.mock.calls).toEqual([['SIGTERM']]);
        expect(shutDown).not.toHaveBeenCalled();
        expect(process.exit).not.toHaveBeenCalled();
    });

    it('is handled if another listener removes all listeners and raises it again', async () => {
        const { shutDown } = addQueue();

        process.on('SIGTERM', () => {});
        await signal();
        process.removeAllListeners('SIGTERM');
        await signal();
        expect(shutDown).toHaveBeenCalledTimes(1);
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

    it('is no longer caught once the last queue is gone', () => {
        const counts = () => SIGNALS.map(name => process.listenerCount(name));
        const [first, second] = [addQueue(), addQueue()];

        first.cancel();
        expect(counts()).toEqual([1, 1, 1]);
        second.cancel();
        expect(counts()).toEqual([0, 0, 0]);
    });
});
