'use strict';

const { describe, visitDeadLetters } = require('../fleet/dead-letters.js');
const { groupErrors, reasonText } = require('../fleet/reasons.js');
const { plural, printableJson } = require('../format.js');
const { deadLetterTable, errorTable, problemLines } = require('../tables.js');

/** @import { ErrorCount } from '../fleet/reasons.js' */

/** How many errors to show for each queue. A list that's no longer than this isn't grouped. */
const MAX_ERRORS = 10;

/** Past `--limit`, we only read a list to count its errors, and stop at either of these. */
const [MAX_COUNTED, MAX_COUNTED_BYTES] = [100_000, 50_000_000];

const NO_REASON = 'No reason is available';

/** Prints dead letters. Resolves with 1 if the queue is unknown or the result may be incomplete. */
exports.run = async (/** @type {import('../options.js').Settings} */ settings) => {
    const { json, limit } = settings;
    /** @type {import('../fleet/types.js').DeadLetter[]} */
    const deadLetters = [];
    /** How often each error occurs, by queue. @type {Map<string, Map<string, number>>} */
    const counts = new Map();
    const result = await visitDeadLetters(settings, async (list, place) => {
        const tally = counts.getOrInsert(place.queue, new Map());
        const hasReasons = await list.hasReasons();
        let [counted, bytes] = [0, 0];
        const wantsMore = () =>
            deadLetters.length < limit ||
            (hasReasons && counted < MAX_COUNTED && bytes < MAX_COUNTED_BYTES);

        for await (const { packet, reason } of wantsMore() ? list.read() : []) {
            const error = reason ? reasonText(reason) : NO_REASON;

            if (deadLetters.length < limit) {
                const { base64, message, ...summary } = describe(packet);
                // Messages may be large, and the table only shows their method.
                const content = json
                    ? { message, base64 }
                    : { message: { method: message?.method } };

                deadLetters.push({ ...place, ...summary, reason, ...content });
            }
            tally.set(error, (tally.get(error) ?? 0) + 1);
            [counted, bytes] = [counted + 1, bytes + packet.length];
            if (!wantsMore()) {
                break;
            }
        }
        if (!hasReasons && counted < list.length) {
            tally.set(NO_REASON, (tally.get(NO_REASON) ?? 0) + list.length - counted);
        }
    });
    const { asked, total } = result;
    const errors = [...counts].flatMap(([queue, tally]) =>
        groupErrors([...tally].map(([error, count]) => ({ error, count })))
            .slice(0, MAX_ERRORS)
            .map(group => ({ queue, ...group })),
    );
    const hint = total > limit ? ` Showing the first ${limit}. Raise --limit for more.` : '';
    const faults = problemLines(result);
    const lines = () => [
        ...deadLetterTable(deadLetters),
        ...(total > Math.min(limit, MAX_ERRORS) ? errorLines(errors, total) : []),
        `Found ${plural(total, 'dead letter')} on ${plural(asked, 'broker')}.${hint}`,
        ...faults,
    ];

    console.log(json ? printableJson({ deadLetters, errors, ...result }) : lines().join('\n'));
    return faults.length === 0 ? 0 : 1;
};

/** @type {(errors: (ErrorCount & { queue: string })[], total: number) => string[]} */
function errorLines(errors, total) {
    const rest = errors.reduce((left, { count }) => left - count, total);
    const note = rest > 0 ? [`And ${rest} more, with rarer errors or too far down to count.`] : [];

    return ['', ...errorTable(errors), ...note, ''];
}
