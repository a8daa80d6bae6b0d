// @ts-check
'use strict';

/**
 * All timings and limits of routing. Times are in ms.
 *
 * A broker that stops replying passes them in this order:
 *
 *     skipAfter  <  slowAfter      <  redeliverAfter  <  writeTimeout
 *     skipped       circuit opens     written again      the sender gets an error
 *                                   (`redeliver`)      (by default)
 */
exports.CONFIG = Object.freeze({
    /** Between two calls of `tick`, while there is work. Timeouts are up to two ticks late. */
    tickInterval: 50,

    /** A broker that lags so far behind the others is skipped until it replies. */
    skipAfter: 10,
    /** A request that waits so long opens the circuit, if another broker was fast meanwhile. */
    slowAfter: 300,
    /** A reply within this time is fast. Well below `slowAfter`, so that equal brokers never differ by that. */
    fastWithin: 150,
    /** After this time without a reply, the outcome of a write is unknown. */
    writeTimeout: 5000,

    /** How long a circuit stays open. It doubles each time, up to `maxOpenFor`. */
    openFor: 2000,
    /** Also the longest time until a broker that has recovered gets its share again. */
    maxOpenFor: 8000,
    /** A circuit that stays closed so long starts with `openFor` again. */
    resetAfter: 10_000,

    /** A queue with more messages is long: a broker on which it is shorter gets the next one. */
    longQueue: 8,
    /** How long the length of a queue counts. */
    lengthTtl: 250,
    /** How many brokers are compared then. A constant, so that a large fleet costs no more. */
    choices: 3,

    /** With `redeliver`: between two polls of a queue. Duplicates after a crash grow with it. */
    pollInterval: 200,
    /** How many queues of a broker are polled in one tick. */
    pollBatch: 25,
    /** LPOS sends a whole packet. Polls slow down to stay below so many bytes for each ms. */
    pollByteRate: 2000,
    /** LPOS walks the list. Polls slow down to stay below so many elements for each ms. */
    pollScanRate: 50,
    /** A broker that replies to nothing for so long has lost its messages. */
    redeliverAfter: 1000,
    /** The same for a broker that closed our connections. It returns with its next heartbeat. */
    reconnectWithin: 2000,
    /** The backoff if all brokers refuse a redelivery. */
    retryAfter: 1000,
    /** How many messages are written again in one tick. */
    redeliverBatch: 1000,
    /** A message whose write ends so often with a closed connection may be the cause. It fails. */
    maxUnknownOutcomes: 10,
    /** A consumer remembers at least so many messages, to drop their duplicates. */
    recentMessages: 50_000,
});
