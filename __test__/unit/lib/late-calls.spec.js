'use strict';

const { LateCalls, timeInQueue } = require('../../../lib/queue/late-calls.js');

const NOW = Date.UTC(2027, 0);
const TIMEOUT = 5000;
const A = { emptyAt: -Infinity, endpoint: 'a:1' };

describe('timeInQueue', () => {
    it.each([
        ["returns the packet's age", NOW - 700, Infinity, 700],
        ['is capped at the time since the queue was last empty', NOW - 30_000, 20, 20],
        ['returns 0 for a timestamp in the future', NOW + 30_000, Infinity, 0],
    ])('%s', (_, sentAt, sinceEmptyMs, expected) => {
        expect(timeInQueue(sentAt, NOW, sinceEmptyMs)).toBe(expected);
    });

    it.each([undefined, null, String(NOW - 1), NaN, 0, -1, NOW / 1000, Infinity, {}])(
        'returns 0 for the implausible timestamp %p',
        sentAt => expect(timeInQueue(sentAt, NOW, Infinity)).toBe(0),
    );
});

describe('a call', () => {
    it('is late once its timeout has passed', () => {
        expect(new LateCalls().isLate(TIMEOUT, TIMEOUT, A, 0)).toBe(false);
        expect(new LateCalls().isLate(TIMEOUT, TIMEOUT + 1, A, 0)).toBe(true);
    });

    it.each([undefined, null, '5000', 0, -1, NaN, Infinity, true])(
        'is never late if its timeout is %p',
        timeout => expect(new LateCalls().isLate(timeout, 1e9, A, 0)).toBe(false),
    );

    it.each([
        ['is late at half its timeout after a second of nearly late calls', 4000, true],
        ['gets its full timeout if the queue caught up in between', 2500, false],
        ['is late at half its timeout if the queue never quite caught up', 2501, true],
    ])('%s', (_, waitedMs, expected) => {
        const rule = new LateCalls();

        rule.isLate(TIMEOUT, TIMEOUT + 1, A, 10_000);
        rule.isLate(TIMEOUT, waitedMs, A, 10_500);
        expect(rule.isLate(TIMEOUT, 4000, A, 11_000)).toBe(expected);
    });

    /** Returns a `LateCalls` that has been skipping broker A's calls for a second, as of t = 11,000. */
    function overloaded(timeout = TIMEOUT) {
        const rule = new LateCalls();

        [10_000, 10_500, 11_000].forEach(time => rule.isLate(timeout, timeout + 1, A, time));
        return rule;
    }

    it('only gets half its timeout while the service is overloaded', () => {
        const rule = overloaded();

        expect(rule.isLate(TIMEOUT, 2501, A, 11_000)).toBe(true);
        expect(rule.isLate(TIMEOUT, 2500, A, 13_000)).toBe(false);
        expect(rule.isLate(TIMEOUT, 2501, A, 15_000)).toBe(true);
        expect(rule.isLate(TIMEOUT, 2501, { ...A, emptyAt: 9000 }, 19_000)).toBe(true);
    });

    it.each([
        ['the queue has emptied since the overload', TIMEOUT, { ...A, emptyAt: 11_500 }, 15_500],
        ['nothing has been skipped for a full timeout', TIMEOUT, A, 16_001],
        ['the overload is on another broker', TIMEOUT, { ...A, endpoint: 'b:1' }, 11_000],
        ['only calls with a shorter timeout are late', 1000, A, 11_000],
    ])('gets its full timeout if %s', (_, lateTimeout, source, time) => {
        expect(overloaded(lateTimeout).isLate(TIMEOUT, 4000, source, time)).toBe(false);
    });

    it.each([
        ['still runs if waits stay at 75% of the timeout', 3750, false],
        ['is skipped if waits stay above 75% of the timeout', 3751, true],
    ])('%s for a second after a late call', (_, waitedMs, isSkipped) => {
        const rule = new LateCalls();

        rule.isLate(TIMEOUT, 5001, A, 0);
        expect(rule.isLate(TIMEOUT, waitedMs, A, 999)).toBe(false);
        expect(rule.isLate(TIMEOUT, waitedMs, A, 1000)).toBe(isSkipped);
    });

    it('still gets half of a short timeout after a one-second gap in an overload', () => {
        expect(overloaded(100).isLate(100, 51, A, 12_000)).toBe(true);
        expect(overloaded(100).isLate(100, 51, A, 12_001)).toBe(false);
    });

    it('gets its full timeout if the backlog was skipped in under a second', () => {
        const rule = new LateCalls();

        [0, 999].forEach(time => rule.isLate(TIMEOUT, 6000, A, time));

        expect(rule.isLate(TIMEOUT, 3000, A, 2000)).toBe(false);
    });

    it("isn't skipped because of a few stray late calls", () => {
        const rule = new LateCalls();
        const calls = [
            [6000, 0],
            [3000, 1500],
            [1000, 2000],
            [6000, 3000],
            [3000, 4500],
        ];

        expect(calls.map(([waitedMs, time]) => rule.isLate(TIMEOUT, waitedMs, A, time))).toEqual([
            true,
            false,
            false,
            true,
            false,
        ]);
    });

    it.each([
        ['keeps its halved timeout while 9,999 other timeouts are tracked', 9999, true],
        ['gets its full timeout back once 10,000 other timeouts are tracked', 10_000, false],
    ])('%s', (_, count, isRemembered) => {
        const rule = overloaded();

        for (let other = 1; other <= count; other += 1) {
            rule.isLate(TIMEOUT + other, Infinity, A, 11_000);
        }
        expect(rule.isLate(TIMEOUT, 4000, A, 11_000)).toBe(isRemembered);
    });
});
