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
    dispatcher.add(reader, BATCH, SOURCE, packets);
    return settle();
}

it('claims and delivers each message in order, then reports the batch as finished', async () => {
    await dispatch('a', 'b');

    expect(native.startNext.mock.calls).toEqual([[BATCH], [BATCH]]);
    expect(reader.receive.mock.calls).toEqual([
        ['a', SOURCE, 0],
        ['b', SOURCE, 1],
    ]);
    expect(native.dispatched.mock.calls).toEqual([[BATCH, 0, 0]]);
});

it('stays busy until the last batch finishes', async () => {
    const wasIdle = [];

    reader.receive.mockImplementation(() => wasIdle.push(dispatcher.isIdle));
    dispatcher.add(reader, BATCH - 1, SOURCE, ['a']);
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
        expect(native.dispatched.mock.calls).toEqual([[BATCH, 0, blockedMs]]);
    },
);

it("measures a batch's time limit from when its first message starts, and reports the delay", async () => {
    reader.receive.mockImplementation(() => jest.advanceTimersByTime(30));
    const done = dispatch('a', 'b', 'c');

    jest.advanceTimersByTime(1000);
    await done;
    expect(reader.receive).toHaveBeenCalledTimes(2);
    expect(native.dispatched.mock.calls).toEqual([[BATCH, 1000, 60]]);
});

it.each([
    ['the reader stops', () => (reader.wantsMore = () => false)],
    ['the transport has requeued the rest', () => native.startNext.mockReturnValueOnce(null)],
])('finishes the batch early when %s', async (_, interrupt) => {
    reader.receive.mockImplementationOnce(interrupt);
    await dispatch('a', 'b', 'c');

    expect(reader.receive).toHaveBeenCalledTimes(1);
    expect(native.dispatched.mock.calls).toEqual([[BATCH, 0, 0]]);
});

it('claims nothing for a reader that has closed', async () => {
    reader = undefined;
    await dispatch('a');

    expect(native.startNext).not.toHaveBeenCalled();
    expect(native.dispatched.mock.calls).toEqual([[BATCH, 0, 0]]);
});
