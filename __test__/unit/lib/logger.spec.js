'use strict';

jest.mock('node:timers', () => require('./global-timers.js'));

const { subscribe, unsubscribe } = require('node:diagnostics_channel');

const { ThrottledLogger, oneLine } = require('../../../lib/util/logger.js');
const { createLogger } = require('../../support/fake-package.js');

const CHANNEL = 'imqueue-udp-cluster:log';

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

    it('prefixes each line and writes it at the given level', () => {
        throttled.write('info', 'a', 'one');
        throttled.write('info', 'a', 'one');

        expect(lines('info')).toEqual(['Test: one', 'Test: one']);
    });

    it('appends the code to warnings and errors only', () => {
        throttled.write('warn', 'first', 'one');
        throttled.once('warn', 'second', 'two');
        throttled.report('error', 'third', 'three', 'a subject');
        throttled.report('info', 'fourth', 'four');

        expect(lines('warn')).toEqual(['Test: one [first]', 'Test: two [second]']);
        expect(lines('error')).toEqual(['Test: three [third]']);
        expect(lines('info')).toEqual(['Test: four']);
    });

    it('logs up to ten subjects per code each minute, and summarizes the rest', () => {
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

    it('writes the last suppressed line after a minute, with a count of the others', () => {
        throttled.report('warn', 'a', 'one');
        throttled.report('warn', 'a', 'two');
        throttled.report('warn', 'a', 'three');
        throttled.report('error', 'a', 'four');

        jest.advanceTimersByTime(59_999);
        expect(lines('error')).toEqual([]);
        jest.advanceTimersByTime(1);
        expect(lines('error')).toEqual(['Test: four (and 2 more like it within a minute) [a]']);
    });

    it('keeps throttling for another minute after a summary', () => {
        throttled.report('warn', 'a', 'one');
        throttled.report('warn', 'a', 'two');
        jest.advanceTimersByTime(60_000);

        throttled.report('warn', 'a', 'three');
        expect(lines('warn')).toEqual(['Test: one [a]', 'Test: two [a]']);
        jest.advanceTimersByTime(60_000);
        expect(lines('warn')).toEqual(['Test: one [a]', 'Test: two [a]', 'Test: three [a]']);
    });

    it('writes immediately again after a quiet minute', () => {
        throttled.report('warn', 'a', 'one');
        jest.advanceTimersByTime(60_000);
        throttled.report('warn', 'a', 'two');

        expect(lines('warn')).toEqual(['Test: one [a]', 'Test: two [a]']);
    });

    it('never keeps the process alive', () => {
        const setTimer = jest.spyOn(globalThis, 'setTimeout');
        throttled.report('warn', 'a', 'one');
        throttled.report('warn', 'a', 'two');

        const timers = setTimer.mock.results.map(({ value }) => value.hasRef());
        expect(timers).toEqual(timers.map(() => false));
    });

    it('writes pending summaries on flush()', () => {
        throttled.report('warn', 'a', 'one');
        throttled.report('warn', 'a', 'two');
        throttled.report('warn', 'b', 'three');
        throttled.flush();

        jest.advanceTimersByTime(120_000);
        expect(lines('warn')).toEqual(['Test: one [a]', 'Test: three [b]', 'Test: two [a]']);
    });

    it('starts afresh after flush()', () => {
        throttled.report('warn', 'a', 'one');
        throttled.flush();
        expect(jest.getTimerCount()).toBe(0);
        throttled.report('warn', 'a', 'two');

        expect(lines('warn')).toEqual(['Test: one [a]', 'Test: two [a]']);
    });

    it('keeps throttling a subject after its summary, without affecting other subjects', () => {
        ['one', 'two'].forEach(text => throttled.report('warn', 'a', text, 'x'));
        jest.advanceTimersByTime(60_000);
        ['x', 'y'].forEach(subject => throttled.report('warn', 'a', subject, subject));

        expect(lines('warn')).toEqual(['Test: one [a]', 'Test: two [a]', 'Test: y [a]']);
    });

    it('applies the limit of ten subjects only to new subjects with the same code', () => {
        const report = (code, subjects) =>
            [...subjects].forEach(subject => throttled.report('info', code, subject, subject));

        report('a', '01234567890AB');
        report('b', 'xy');

        expect(lines('info').join('').replaceAll('Test: ', '')).toBe('0123456789Axy');
    });

    it('totals the affected messages in the summary', () => {
        [1, 20, 300].forEach(count => throttled.report('error', 'a', 'failed', '', count));
        throttled.flush();

        expect(lines('error')[1]).toContain('320 messages in total');
    });

    it('once() writes one line for each code and subject', () => {
        ['x', 'y', 'x'].forEach(subject => throttled.once('warn', 'a', subject, subject));

        expect(lines('warn')).toEqual(['Test: x [a]', 'Test: y [a]']);
    });

    it('publishes each record on the diagnostics channel', () => {
        const onRecord = jest.fn();

        subscribe(CHANNEL, onRecord);
        throttled.write('warn', 'a', 'one');
        unsubscribe(CHANNEL, onRecord);
        expect(onRecord.mock.calls).toEqual([
            [{ code: 'a', level: 'warn', message: 'Test: one' }, CHANNEL],
        ]);
    });

    it('survives a logger that throws', () => {
        logger.warn.mockImplementation(() => {
            throw new Error('disk full');
        });

        expect(() => throttled.report('warn', 'a', 'one')).not.toThrow();
    });

    it('skips a line that another instance just wrote to the same logger', () => {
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

it('logs each run of control characters as one space', () => {
    expect(oneLine('Copy\r\n{é}\x9b😀\u202eend')).toBe('Copy {é} 😀 end');
});
