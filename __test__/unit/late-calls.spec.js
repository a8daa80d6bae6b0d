'use strict';

const { LateCalls, timeInQueue } = require('../../lib/queue/late-calls.js');
const { WorkSums } = require('../../lib/transport/work-sums.js');

const DATE = Date.UTC(2027, 0);
const TIMEOUT = 5000;
const A = { emptyAt: -Infinity, endpoint: 'a:1' };

describe('the time in the queue', () => {
    it.each([
        ['is the age of the packet', DATE - 700, Infinity, 700],
        ['is at most the time since the queue was empty', DATE - 30_000, 20, 20],
        ['is 0 for a date in the future', DATE + 30_000, Infinity, 0],
    ])('%s', (_, sentAt, sinceEmptyMs, expected) => {
        expect(timeInQueue(sentAt, DATE, sinceEmptyMs)).toBe(expected);
    });

    it.each([undefined, null, String(DATE - 1), NaN, 0, -1, DATE / 1000, Infinity, {}])(
        'is 0 for the date %p',
        sentAt => expect(timeInQueue(sentAt, DATE, Infinity)).toBe(0),
    );
});

describe('a call', () => {
    it('is late when its timeout has passed', () => {
        expect(new LateCalls().isLate(TIMEOUT, TIMEOUT, A, 0)).toBe(false);
        expect(new LateCalls().isLate(TIMEOUT, TIMEOUT + 1, A, 0)).toBe(true);
    });

    it.each([undefined, null, '5000', 0, -1, NaN, Infinity, true])(
        'is never late with the timeout %p',
        timeout => expect(new LateCalls().isLate(timeout, 1e9, A, 0)).toBe(false),
    );

    it('gets half of its timeout after a second of skipping, until the queue is empty', () => {
        const rule = new LateCalls();

        expect(rule.isLate(TIMEOUT, 6000, A, 10_000)).toBe(true);
        expect(rule.isLate(TIMEOUT, 4000, A, 10_999)).toBe(false);
        expect(rule.isLate(TIMEOUT, 2501, A, 11_000)).toBe(true);
        expect(rule.isLate(TIMEOUT, 2500, A, 50_000)).toBe(false);
        expect(rule.isLate(TIMEOUT, 4000, { ...A, emptyAt: 9000 }, 60_000)).toBe(true);
        expect(rule.isLate(TIMEOUT, 4000, { ...A, emptyAt: 61_000 }, 66_000)).toBe(false);
    });

    it('is judged by the queue of its own broker', () => {
        const rule = new LateCalls();

        rule.isLate(TIMEOUT, 6000, A, 0);
        expect(rule.isLate(TIMEOUT, 4000, { emptyAt: 100, endpoint: 'b:1' }, 5000)).toBe(false);
        expect(rule.isLate(TIMEOUT, 4000, A, 5000)).toBe(true);
    });
});

it('should keep the sums of a thousand ended queues, and of each queue that is read', () => {
    const all = new WorkSums();

    for (let number = 0; number < 1500; number += 1) {
        all.acquire(`Task${number}`).handled += 1;
        all.release(`Task${number}`);
    }
    all.acquire('Late').handled += 1;
    all.acquire('Late').handled += 1;
    all.release('Late');

    expect(all.names).toHaveLength(1001);
    expect(all.of('Late').handled).toBe(2);
});
