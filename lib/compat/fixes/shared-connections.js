// @ts-check
'use strict';

// Fault:    the queues of a process share a writer and a watcher for each Redis, and one `destroy()`
//           closes them for all.
// Versions: 2.x always. 3.x counts the users of a writer, but only those whose start has finished.
// Fix:      the last user closes the writer. The owner closes the watcher, and another queue takes
//           over. Queues without a manager share these connections, too, so this wraps the class.

const { after } = require('../../time.js');
const { QueueAdapter, plainQueues } = require('../adapter.js');
const { wrapClass } = require('../wrap.js');

/** @typedef {import('../adapter.js').Queue} Queue */

/** Until the old watcher has closed, core would not elect a new one. */
const HANDOVER_MS = 100;

function apply(/** @type {QueueAdapter} */ { queue }) {
    wrapClass(queue, 'destroyWriter', destroyWriter);
    wrapClass(queue, 'destroyWatcher', destroyWatcher);
    wrapClass(queue, 'readSafe', readSafe);
}

/**
 * We drop the writer of a lost broker. If the reader of a queue without a manager reconnects first,
 * its read loop would end for good.
 *
 * @type {Parameters<typeof wrapClass>[2]}
 */
function readSafe(queue, original, args) {
    if (queue.reader && !queue.writer && !queue.destroyed && !QueueAdapter.of(queue)) {
        // Core logs a failure, and tries again.
        queue.connect('writer', queue.options).catch(() => {});
    }
    return original(...args);
}

/** @type {Parameters<typeof wrapClass>[2]} */
function destroyWriter(queue, original, args) {
    const { writer } = queue;
    const adapter = QueueAdapter.of(queue);

    if (queue.destroyed) {
        plainQueues.delete(queue);
    }
    if (adapter?.isClosing) {
        adapter.release();
    }
    const isInUse = otherUsers(queue, writer).length > 0 || adapter?.plainNeighbour;

    if (!isInUse || writer?.status === 'end') {
        original(...args);
        return;
    }
    // Core 3.x updates its count of users, but finds nothing to close.
    queue.writer = undefined;
    original(...args);
    queue.writer = writer;
}

/** @type {Parameters<typeof wrapClass>[2]} */
function destroyWatcher(queue, original) {
    const others = otherUsers(queue, queue.watcher);

    if (others.length === 0) {
        original();
    } else if (queue.watchOwner) {
        original();
        after(HANDOVER_MS, () => others.find(one => !one.isClosing)?.queue.initWatcher());
    }
}

/**
 * @param {Queue} queue
 * @param {import('../connection.js').Client} client
 */
function otherUsers(queue, client) {
    return QueueAdapter.usersOf(client).filter(user => user.queue !== queue);
}

module.exports = {
    apply,
    needs: [
        'destroyWatcher',
        'destroyWriter',
        'initWatcher',
        'readSafe',
        'watchOwner',
        'watcher',
        'writer',
    ],
};
