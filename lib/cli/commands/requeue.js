'use strict';

const { removeDeadLetters } = require('../remove-dead-letters.js');

/** Requeues dead letters. Resolves with 1 if the queue or ID is unknown, or some may remain. */
exports.run = (/** @type {import('../options.js').Settings} */ settings) =>
    removeDeadLetters(settings, 'requeue');
