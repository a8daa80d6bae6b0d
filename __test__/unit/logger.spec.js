'use strict';

jest.mock('node:timers', () => require('./global-timers.js'));

const { ThrottledLogger } = require('../../lib/util/logger.js');
const { createLogger } = require('../helpers/harness.js');

describe('ThrottledLogger', () => {
    let logger;
    let throttled;

    beforeEach(() => {
        jest.useFakeTimers();
        logger = createLogger();
        throttled = new ThrottledLogger(logger, 'Test');
    });

    afterEach(() => {
        jest.restoreAllMocks();
        jest.useRealTimers();
    });

    const lines = level => logger[level].mock.calls.map(([line]) => line);

    it('should write lines with its prefix, at their level', () => {
        throttled.write('info', 'a', 'one');
        throttled.write('info', 'a', 'one');

        expect(lines('info')).toEqual(['Test: one', 'Test: one']);
    });

    it('should end each warning and error with its code, but no other line', () => {
        throttled.write('warn', 'first', 'one');
        throttled.once('warn', 'second', 'two');
        throttled.report('error', 'third', 'three', 'a subject');
        throttled.report('info', 'fourth', 'four');

        expect(lines('warn')).toEqual(['Test: one [first]', 'Test: two [second]']);
        expect(lines('error')).toEqual(['Test: three [third]']);
        expect(lines('info')).toEqual(['Test: four']);
    });

    it('should name ten subjects of a code per minute, and summarize any number of others', () => {
        for (let minute = 0; minute < 3; minute += 1) {
            logger.warn.mockClear();
            for (let broker = 0; broker < 2000; broker += 1) {
                throttled.report('warn', 'a', `broker ${broker}`, `${minute}-${broker}`);
            }
            throttled.report('warn', 'b', 'another code', 'broker');
            jest.advanceTimersByTime(60_000);

            expect(lines('warn').length).toBeLessThanOrEqual(13);
            expect(lines('warn')).toContain('Test: broker 8 [a]');
            expect(lines('warn')).toContain('Test: another code [b]');
            expect(lines('warn').at(-1)).toMatch(/and 19\d\d more like it/);
        }
    });

    it('should write the last line held back after a minute, with a count of the others', () => {
        throttled.report('warn', 'a', 'one');
        throttled.report('warn', 'a', 'two');
        throttled.report('warn', 'a', 'three');
        throttled.report('error', 'a', 'four');

        jest.advanceTimersByTime(59_999);
        expect(lines('error')).toEqual([]);
        jest.advanceTimersByTime(1);
        expect(lines('error')).toEqual(['Test: four (and 2 more like it within a minute) [a]']);
    });

    it('should stay quiet for a minute after that, too', () => {
        throttled.report('warn', 'a', 'one');
        throttled.report('warn', 'a', 'two');
        jest.advanceTimersByTime(60_000);

        throttled.report('warn', 'a', 'three');
        expect(lines('warn')).toEqual(['Test: one [a]', 'Test: two [a]']);
        jest.advanceTimersByTime(60_000);
        expect(lines('warn')).toEqual(['Test: one [a]', 'Test: two [a]', 'Test: three [a]']);
    });

    it('should write at once again after a quiet minute', () => {
        throttled.report('warn', 'a', 'one');
        jest.advanceTimersByTime(60_000);
        throttled.report('warn', 'a', 'two');

        expect(lines('warn')).toEqual(['Test: one [a]', 'Test: two [a]']);
    });

    it('should never keep the process running', () => {
        const setTimer = jest.spyOn(globalThis, 'setTimeout');
        throttled.report('warn', 'a', 'one');
        throttled.report('warn', 'a', 'two');

        const timers = setTimer.mock.results.map(({ value }) => value.hasRef());
        expect(timers).toEqual(timers.map(() => false));
    });

    it('should write what is held back when it is flushed', () => {
        throttled.report('warn', 'a', 'one');
        throttled.report('warn', 'a', 'two');
        throttled.report('warn', 'b', 'three');
        throttled.flush();

        jest.advanceTimersByTime(120_000);
        expect(lines('warn')).toEqual(['Test: one [a]', 'Test: three [b]', 'Test: two [a]']);
    });

    it('should outlive a logger that throws', () => {
        logger.warn.mockImplementation(() => {
            throw new Error('disk full');
        });

        expect(() => throttled.report('warn', 'a', 'one')).not.toThrow();
    });

    it('should not repeat the line of another writer to the same logger', () => {
        const other = new ThrottledLogger(logger, 'Test');
        const elsewhere = createLogger();

        throttled.write('info', 'listening', 'listening');
        other.write('info', 'listening', 'listening');
        new ThrottledLogger(elsewhere, 'Test').write('info', 'listening', 'listening');
        expect(lines('info')).toEqual(['Test: listening']);
        expect(elsewhere.info).toHaveBeenCalledTimes(1);

        const now = process.uptime();
        jest.spyOn(process, 'uptime').mockReturnValue(now + 1);
        other.write('info', 'listening', 'listening');
        expect(lines('info')).toEqual(['Test: listening', 'Test: listening']);
    });
});
