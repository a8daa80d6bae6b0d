'use strict';

const { settle } = require('../queue/virtual-time.js');
const { TurnQuota } = require('../../../../lib/transport/turn-quota.js');

/**
 * Works through an endless backlog, and returns how many batches each turn handled. `batchMs` is
 * spent in the callback itself, and `deferredMs` in an immediate that it schedules.
 */
async function batchesPerTurn(
    { batchMs = 0, deferredMs = 0, otherWorkMs = 0 },
    quota = new TurnQuota('notifications'),
) {
    const counts = [];

    for (let turn = 0; turn < 7; turn += 1) {
        let batches = 0;

        quota.run(
            () => {
                jest.advanceTimersByTime(batchMs);
                return ++batches < 1000;
            },
            () => setImmediate(() => jest.advanceTimersByTime(batches * deferredMs)),
        );
        await settle();
        jest.advanceTimersByTime(otherWorkMs);
        counts.push(batches);
    }
    return counts;
}

it.each([
    ['are instant', {}],
    ['are slow', { batchMs: 50 }],
    ['defer slow work', { deferredMs: 50 }],
])(
    'handles one batch per turn if the event loop has no other work and handlers %s',
    async (_, costs) => {
        expect(await batchesPerTurn(costs)).toEqual([1, 1, 1, 1, 1, 1, 1]);
    },
);

it.each([
    ['handlers take', { batchMs: 5 }],
    ['deferred work takes', { deferredMs: 5 }],
])('triples its quota each turn until %s three times as long as other work', async (_, costs) => {
    expect(await batchesPerTurn({ ...costs, otherWorkMs: 100 })).toEqual([1, 1, 3, 9, 27, 60, 60]);
});

it('limits its quota even if handlers seem to be free', async () => {
    expect(await batchesPerTurn({ otherWorkMs: 10 })).toEqual([1, 1, 3, 9, 15, 15, 15]);
});

it('cuts a turn short if handlers suddenly slow down', async () => {
    const quota = new TurnQuota('notifications');

    await batchesPerTurn({ otherWorkMs: 100 }, quota);
    const [next] = await batchesPerTurn({ batchMs: 100 }, quota);

    expect(next).toBe(3);
});

it("doesn't raise its quota for a sudden delay, which its own handlers may have caused", async () => {
    const quota = new TurnQuota('notifications');

    await batchesPerTurn({ otherWorkMs: 10 }, quota);
    const counts = await batchesPerTurn({ otherWorkMs: 1000 }, quota);

    expect(counts.slice(0, 2)).toEqual([15, 1]);
});

it('finishes the batch and reports no backlog when nothing is waiting', () => {
    const scheduleRest = jest.fn();

    expect(new TurnQuota('notifications').run(() => false, scheduleRest)).toBe(false);
    expect(scheduleRest).toHaveBeenCalledTimes(1);
});
