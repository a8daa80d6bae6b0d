// @ts-check
'use strict';

// Fault:    core handles a message again if it arrives again, as it can with `redeliver`.
// Versions: all. Only with the option `redeliver`.
// Fix:      a process drops a message that it has handled recently.

const { hash } = require('node:crypto');

const { CONFIG } = require('../../routing/config.js');
const { wrap } = require('../wrap.js');

/** The endpoint that each message came from, by its digest. When `recent` is full, it becomes `older`. */
let recent = new Map();
let older = new Map();

function apply(/** @type {import('../adapter.js').QueueAdapter} */ { cluster, endpoint, queue }) {
    if (!cluster.redelivers) {
        return;
    }
    wrap(queue, 'process', handle => ([key, packet], ...args) => {
        // The packet has the id of the message, but may be compressed.
        const digest = hash('sha256', key + packet, 'base64');
        const source = recent.get(digest) ?? older.get(digest);
        // When a lease expires, its broker repeats the message on purpose.
        const isDuplicate = source && !(source === endpoint && queue.options.safeDelivery);

        if (!source && recent.set(digest, endpoint).size >= CONFIG.recentMessages) {
            [older, recent] = [recent, new Map()];
        }
        // Core ignores a message without a key, and still releases its lease.
        return handle([isDuplicate ? '' : key, packet], ...args);
    });
}

module.exports = { apply, needs: ['process'] };
