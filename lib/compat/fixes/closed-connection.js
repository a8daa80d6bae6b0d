// @ts-check
'use strict';

// Fault:    core reopens a closed connection after 1 s or more, and fails all writes until then. It
//           never does if the queue that opened a shared connection has ended. It connects to any
//           Redis that now has the address. A new watcher, and on 2.x a new subscription, hears nothing.
// Versions: all.
// Fix:      `Broker` reopens the connection at once, or finds that the broker is lost.

const { isClient } = require('../connection.js');
const { wrap } = require('../wrap.js');

function apply(/** @type {import('../adapter.js').QueueAdapter} */ adapter) {
    const { broker, cluster, queue } = adapter;

    wrap(queue, 'connect', connect => (channel, ...args) => {
        const connected = connect(channel, ...args);

        if (!isClient(queue[channel])) {
            cluster.onUnknownCore([`${channel} (a client of ioredis 5)`]);
        } else if (adapter.isManaged) {
            broker.watch(adapter);
        }
        return connected;
    });
    wrap(queue, 'scheduleReconnect', reconnect => channel => {
        const isOurJob = adapter.isManaged && isClient(queue[channel]);

        if (!isOurJob && !adapter.isClosing && !adapter.isRemoved) {
            reconnect(channel);
        }
    });
}

module.exports = { apply, needs: ['connect', 'options', 'scheduleReconnect', 'writer'] };
