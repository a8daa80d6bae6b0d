'use strict';

const { visitDeadLetters } = require('./fleet/dead-letters.js');
const { error } = require('./fleet/problems.js');
const { plural, printableJson } = require('./format.js');
const { problemLines } = require('./tables.js');

const PAST_TENSE = { discard: 'Discarded', requeue: 'Requeued' };

/**
 * Runs `requeue` or `discard` on every broker, and prints the result.
 *
 * @param {import('./options.js').Settings} settings
 * @param {keyof typeof PAST_TENSE} verb
 * @returns {Promise<number>} the exit code
 */
async function removeDeadLetters(settings, verb) {
    const { id, json, queue } = settings;
    let removed = 0;
    /** @type {Parameters<typeof visitDeadLetters>[1]} */
    const remove = async list => {
        for await (const count of list[verb](id)) {
            removed += count;
        }
    };
    // Once `Mail` is empty and out of sight, a repeat must not go on to delete another queue's.
    const isExact = verb === 'discard';
    const { asked, problems, unknown } = await visitDeadLetters(settings, remove, { isExact });

    if (id !== undefined && removed === 0 && problems.length + unknown.length === 0) {
        problems.push(error('unknownId', 'has no dead letter that matches --id', queue));
    }
    const faults = problemLines({ problems, unknown });
    const result = { [PAST_TENSE[verb].toLowerCase()]: removed, asked, problems, unknown };
    const lines = [
        `${PAST_TENSE[verb]} ${plural(removed, 'message')} on ${plural(asked, 'broker')}.`,
        ...faults,
    ];

    console.log(json ? printableJson(result) : lines.join('\n'));
    return faults.length === 0 ? 0 : 1;
}

module.exports = { removeDeadLetters };
