'use strict';

/**
 * Takes the place of `node:perf_hooks` in specs with fake timers, so that the library sees their
 * clock:
 *
 *     jest.mock('node:perf_hooks', () => require('./helpers/global-clock.js'));
 */
exports.performance = { now: () => globalThis.performance.now() };
