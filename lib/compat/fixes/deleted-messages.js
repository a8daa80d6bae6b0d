// @ts-check
'use strict';

// Fault:    `destroy()` deletes the waiting and the delayed messages of a queue, which all processes
//           of a service share. It runs at each SIGTERM, and when a broker is removed.
// Versions: 2.x, which we recognise by the missing `available`.
// Fix:      only an rpc client that ends deletes its queue. An explicit `clear()` works as before.

const { isReplyQueue } = require('../adapter.js');
const { wrap } = require('../wrap.js');

function apply(/** @type {import('../adapter.js').QueueAdapter} */ adapter) {
    const { queue } = adapter;
    let destroying = 0;

    wrap(queue, 'destroy', destroy => (...args) => {
        if (isReplyQueue(queue.name) && !adapter.isRemoved && !adapter.isClosing) {
            // At once: rpc gives this name to the next client.
            queue.clear().catch(() => {});
        }
        destroying += 1;
        return destroy(...args).finally(() => (destroying -= 1));
    });
    wrap(
        queue,
        'clear',
        clear => async () => (destroying > 0 && queue.destroyed ? queue : clear()),
    );
}

module.exports = { apply, needs: ['clear', 'destroy', 'destroyed', 'name'], onlyCore2: true };
