// @ts-check
'use strict';

/** All timings (ms) and limits of routing. */
exports.CONFIG = Object.freeze({
    /** How often the timeouts are checked. They are up to two ticks late. */
    tickInterval: 50,

    // A broker that stops replying passes these in order.
    /** It lags so far behind the others: it is skipped until it replies. */
    skipAfter: 10,
    /** It lags so far: its circuit opens. */
    slowAfter: 300,
    /** With `redeliver`: it replies to nothing for so long, so its messages are written again. */
    redeliverAfter: 1000,
    /** Without `redeliver`: the sender gets an error. */
    writeTimeout: 5000,

    /** How long a circuit stays open. It doubles each time, up to `maxOpenFor`. */
    openFor: 2000,
    maxOpenFor: 8000,
    /** A circuit that stays closed so long starts with `openFor` again. */
    resetAfter: 10_000,

    /** If a queue has more messages, the shortest among `choices` brokers gets the next one. */
    longQueue: 8,
    choices: 3,
    /** How long the length of a queue is remembered. */
    lengthTtl: 250,

    // The rest is for `redeliver`.
    /** Between two polls of a queue. Duplicates after a crash grow with it. */
    pollInterval: 200,
    /** Polls slow down to stay below so many bytes, and so many scanned messages, for each ms. */
    pollByteRate: 2000,
    pollScanRate: 50,
    /** The most polls of one broker, and the most redeliveries, in one tick. */
    pollBatch: 25,
    redeliverBatch: 1000,
    /** A broker that stays disconnected so long has lost its messages. */
    reconnectWithin: 2000,
    /** The backoff if all brokers refuse a redelivery. */
    retryAfter: 1000,
    /** A message that is lost so often in a row may be the cause. Its next unconfirmed write fails. */
    maxLosses: 10,
    /** A consumer remembers at least so many messages, to drop their duplicates. */
    recentMessages: 50_000,
});
