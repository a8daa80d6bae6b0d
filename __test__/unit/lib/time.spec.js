'use strict';

const { advance, isPending, settle } = require('./queue/virtual-time.js');
const { after, toMs, withTimeout } = require('../../../lib/util/time.js');

afterEach(() => jest.restoreAllMocks());

describe('after', () => {
    it('lets pending I/O run first, and can be canceled until then', async () => {
        const [kept, canceled] = [jest.fn(), jest.fn()];
        const cancel = after(10, canceled);

        after(10, kept);
        jest.advanceTimersByTime(10);
        expect(kept).not.toHaveBeenCalled();
        cancel();
        await settle();
        expect(kept).toHaveBeenCalledTimes(1);
        expect(canceled).not.toHaveBeenCalled();
    });

    it('only keeps the process alive with ref: true', () => {
        const setTimer = jest.spyOn(globalThis, 'setTimeout');

        after(10, () => {});
        after(10, () => {}, { ref: true });
        expect(setTimer.mock.results.map(({ value }) => value.hasRef())).toEqual([false, true]);
    });
});

describe('withTimeout', () => {
    it("passes on the promise's result and clears its timer", async () => {
        await expect(withTimeout(10, Promise.resolve(1))).resolves.toBe(1);
        await expect(withTimeout(10, Promise.reject(new Error('no')))).rejects.toThrow('no');
        expect(jest.getTimerCount()).toBe(0);
    });

    it('resolves with undefined on timeout', async () => {
        const result = withTimeout(10, new Promise(() => {}));

        await advance(9);
        expect(await isPending(result)).toBe(true);
        await advance(1);
        expect(await result).toBeUndefined();
    });
});

it.each([
    ['accepts 0', 0, 0],
    ['parses a numeric string', '250', 250],
    ['caps Infinity', Infinity, 2 ** 40],
    ['uses the default for a negative number', -1, 7],
    ['uses the default for a non-numeric string', 'soon', 7],
    ['uses the default for null', null, 7],
])('toMs() %s', (_, value, expected) => {
    expect(toMs(value, 7)).toBe(expected);
});
