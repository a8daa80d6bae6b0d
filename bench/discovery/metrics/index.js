'use strict';

// In the order of the table.
const NAMES = ['first-add', 'memory', 'latency', 'heartbeats', 'storm', 'forged'];

/**
 * Each metric has a `name`, the `subjects` that are measured, `rows` of the table (see
 * `../verdict.js`), and `measure(tools)`, which resolves with numbers by key. `trials` limits the
 * number of trials, and `repeats` multiplies it.
 */
module.exports = NAMES.map(name => ({ name, ...require(`./${name}.js`) }));
