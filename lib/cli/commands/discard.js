'use strict';

const { UsageError } = require('../options.js');
const { removeDeadLetters } = require('../remove-dead-letters.js');

/** Deletes dead letters. Resolves with 1 if the queue or ID is unknown, or some may remain. */
exports.run = async (/** @type {import('../options.js').Settings} */ settings) => {
    if (Boolean(settings.all) === (settings.id !== undefined)) {
        throw new UsageError('discard needs either --id or --all');
    }
    return removeDeadLetters(settings, 'discard');
};
