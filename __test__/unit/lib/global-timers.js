'use strict';

/**
 * lib/ imports its timers from `node:timers`, out of reach of Jest's fake timers. This replacement
 * forwards them to the globals:
 *
 *     jest.mock('node:timers', () => require('./global-timers.js'));
 */
const timers = jest.requireActual('node:timers');
const names = Object.keys(timers).filter(name => /^(?:set|clear)/.test(name));

module.exports = {
    ...timers,
    ...Object.fromEntries(names.map(name => [name, (...args) => globalThis[name](...args)])),
};
