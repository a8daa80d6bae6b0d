'use strict';

const { settle } = require('../queue/virtual-time.js');
const { Dispatcher } = require('../../../../lib/transport/dispatcher.js');

const BATCH = 7;
const SOURCE = { emptyAt: 0, endpoint: 'broker:6379' };

let dispatcher;
let native;
let reader;

beforeEach(() => {
    let nextId = 0;

    native = { dispatched: jest.fn(), startNext: jest.fn(() => nextId++) };
    reader = { receive: jest.fn(), wantsMore: () => true };
    dispatcher = new Dispatcher(native);
});

function dispatch(...packets) {
    dispatcher.add(reader, BATCH, SOURCE, packets, null);
    return settle();
}

it('claims and delivers each message in order, then reports the batch as finished', async () => {
    await dispatch('a', 'b');

    expect(native.startNext.mock.calls).toEqual([[BATCH], [BATCH]]);
    expect(reader.receive.mock.calls).toEqual([
        ['a', SOURCE, 0],
        ['b', SOURCE, 1],
    ]);
    expect(native.dispatched.mock.calls).toEqual([[BATCH, 0, false]]);
});

it('stays busy until the last batch finishes', async () => {
    const wasIdle = [];

    reader.receive.mockImplementation(() => void wasIdle.push(dispatcher.isIdle));
    dispatcher.add(reader, BATCH - 1, SOURCE, ['a'], null);
    await dispatch('b');

    expect(wasIdle).toEqual([false, false]);
    expect(dispatcher.isIdle).toBe(true);
});

it.each([
    { blockedMs: 50, started: 3 },
    { blockedMs: 51, started: 1 },
])(
    'starts $started of 3 messages if the first blocks for $blockedMs ms',
    async ({ blockedMs, started }) => {
        // As in rpc, the work happens in a microtask.
        reader.receive.mockImplementationOnce(() =>
            queueMicrotask(() => jest.advanceTimersByTime(blockedMs)),
        );
        await dispatch('a', 'b', 'c');

        expect(native.startNext).toHaveBeenCalledTimes(started);
        expect(native.dispatched.mock.calls).toEqual([[BATCH, blockedMs, false]]);
    },
);

it("measures a batch's time limit from when its first message starts", async () => {
    reader.receive.mockImplementation(() => jest.advanceTimersByTime(30));
    const done = dispatch('a', 'b', 'c');

    jest.advanceTimersByTime(1000);
    await done;
    expect(reader.receive).toHaveBeenCalledTimes(2);
    expect(native.dispatched.mock.calls).toEqual([[BATCH, 60, false]]);
});

it.each([
    ['the reader stops', () => (reader.wantsMore = () => false)],
    ['the transport has requeued the rest', () => native.startNext.mockReturnValueOnce(null)],
])('finishes the batch early when %s', async (_, interrupt) => {
    reader.receive.mockImplementationOnce(() => void interrupt());
    await dispatch('a', 'b', 'c');

    expect(reader.receive).toHaveBeenCalledTimes(1);
    expect(native.dispatched.mock.calls).toEqual([[BATCH, 0, false]]);
});

it('claims nothing for a reader that has closed', async () => {
    reader = undefined;
    await dispatch('a');

    expect(native.startNext).not.toHaveBeenCalled();
    expect(native.dispatched.mock.calls).toEqual([[BATCH, 0, false]]);
});

describe('a batch that follows another', () => {
    const nextTurn = () => new Promise(resolve => setImmediate(resolve));
    const started = () => reader.receive.mock.calls.map(([packet]) => packet);

    it('is held until the next turn, without holding up other batches', async () => {
        dispatcher.add(reader, 1, SOURCE, ['a'], null);
        dispatcher.add(reader, 2, SOURCE, ['b'], 1);
        dispatcher.add(reader, 3, SOURCE, ['other'], null);

        await nextTurn();
        expect(started()).toEqual(['a', 'other']);
        dispatcher.add(reader, 4, SOURCE, ['c'], 2);
        await nextTurn();
        expect(started()).toEqual(['a', 'other', 'b']);
        await nextTurn();
        expect(started()).toEqual(['a', 'other', 'b', 'c']);
        expect(dispatcher.isIdle).toBe(true);
    });

    it("isn't held if that one has already finished", async () => {
        await dispatch('a');
        dispatcher.add(reader, BATCH + 1, SOURCE, ['b'], BATCH);

        await nextTurn();
        expect(started()).toEqual(['a', 'b']);
    });

    it('is reported as finished if the reader stops while it is held', async () => {
        dispatcher.add(reader, 1, SOURCE, ['a'], null);
        dispatcher.add(reader, 2, SOURCE, ['b'], 1);
        reader.wantsMore = () => false;

        await settle();
        expect(native.startNext).not.toHaveBeenCalled();
        expect(native.dispatched.mock.calls.map(([id]) => id)).toEqual([1, 2]);
    });
});
