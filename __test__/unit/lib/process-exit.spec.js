'use strict';

const { aQueue, signal } = require('./fake-process.js');

let processExit;

beforeEach(() => {
    processExit = require('../../../lib/native/process-exit.js');
});

function addTransport() {
    const hooks = { findBroker: jest.fn(), flush: jest.fn(), onException: jest.fn() };

    return { ...hooks, ...processExit.watchProcessExit(hooks) };
}

describe('on exit', () => {
    it.each([
        ["code 0 isn't a crash", 0, false],
        ["code 130 (SIGINT) isn't a crash", 130, false],
        ["code 143 (SIGTERM) isn't a crash", 143, false],
        ['code 1 counts as a crash', 1, true],
        ['code 137 counts as a crash', 137, true],
    ])('%s', (_, code, isError) => {
        const { findBroker, flush } = addTransport();

        // The wait for a first broker doesn't use up the flush's time.
        findBroker.mockImplementation(() => jest.advanceTimersByTime(5000));
        process.emit('exit', code);
        expect(flush.mock.calls).toEqual([[1000, isError, false]]);
        expect(findBroker).toHaveBeenCalledTimes(isError ? 0 : 1);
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

        require('../../../lib/shutdown/signals.js').watchSignals(aQueue(), true);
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
