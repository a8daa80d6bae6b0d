// @ts-check
'use strict';

// Fault:    the read loop ends at the first error reply. A broker that was full (with `safeDelivery`),
//           busy or a replica for a moment is never read again.
// Versions: all.
// Fix:      the loop starts again, for as long as the queue has this reader.

const { sleep } = require('../../time.js');
const { wrap } = require('../wrap.js');

const RETRY_MS = 1000;
const READ_LOOPS = ['readSafe', 'readUnsafe'];

function apply(/** @type {import('../adapter.js').QueueAdapter} */ { queue }) {
    for (const method of READ_LOOPS) {
        wrap(queue, method, read => async (...args) => {
            const { reader } = queue;

            await read(...args);
            // Not awaited: `drain()` of core 3.7 waits for the loop to end.
            sleep(RETRY_MS).then(() => {
                if (
                    reader &&
                    queue.reader === reader &&
                    reader.status !== 'end' &&
                    !queue.draining
                ) {
                    queue.read();
                }
            });
        });
    }
}

module.exports = { apply, needs: ['read', ...READ_LOOPS] };
