'use strict';

const { describe, visitDeadLetters } = require('../fleet/dead-letters.js');
const { plural, printableJson } = require('../format.js');
const { deadLetterTable, problemLines } = require('../tables.js');

/** Prints dead letters. Resolves with 1 if the queue is unknown or the result may be incomplete. */
exports.run = async (/** @type {import('../options.js').Settings} */ settings) => {
    const { json, limit } = settings;
    /** @type {import('../fleet/types.js').DeadLetter[]} */
    const deadLetters = [];
    const result = await visitDeadLetters(settings, async (list, place) => {
        for await (const letter of deadLetters.length < limit ? list.read() : []) {
            const { base64, message, ...summary } = describe(letter);
            // Messages may be large, and the table only shows their method.
            const content = json ? { message, base64 } : { message: { method: message?.method } };

            if (deadLetters.push({ ...place, ...summary, ...content }) === limit) {
                break;
            }
        }
    });
    const { asked, total } = result;
    const hint = total > limit ? ` Showing the first ${limit}. Raise --limit for more.` : '';
    const faults = problemLines(result);
    const lines = () => [
        ...deadLetterTable(deadLetters),
        `Found ${plural(total, 'dead letter')} on ${plural(asked, 'broker')}.${hint}`,
        ...faults,
    ];

    console.log(json ? printableJson({ deadLetters, ...result }) : lines().join('\n'));
    return faults.length === 0 ? 0 : 1;
};
