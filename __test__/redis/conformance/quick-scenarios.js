'use strict';

/**
 * The scenarios that `npm test` runs. Together they should touch every feature, and each must be
 * short and pass on a slow or busy laptop.
 */
exports.QUICK_SCENARIOS = [
    // Messages, delays, events and calls, including with stock services
    'stock peer: messages, delays and events work in both directions (plain)',
    'stock peer: messages, delays and events work in both directions (gzip)',
    'abandoned leases from every core version are requeued',
    'a producer can send without calling start()',
    "clear() deletes a queue's messages, but destroy() doesn't",
    'a queue can subscribe right after start(), but only to one channel',
    'overlapping start(), stop(), subscribe() and destroy() calls apply in order',
    'events: order is preserved while the publisher reconnects',
    "events: an unconfirmed event isn't published again on another broker",
    'events: a new subscriber covers the whole fleet once subscribe() resolves',
    'event copies: none is missed, repeated or reordered if a broker is killed',
    'limits: memory follows the bytes that arrive, not the length that a peer claims',
    'core 3.6+: every packet format is read, and invalid packets are reported',
    'discoveryOnly leaves message delivery to core',
    'readBatchSize: a backlog of small jobs is read that many at a time (default)',

    // Discovery and readiness
    'a broker that joins starts receiving messages',
    'messages and events survive a broker that lapses, leaves and returns',
    'list: announced brokers are used too if a port is set',
    'list: a service that starts while all brokers are down logs why, and connects later',
    'readiness with heartbeats: unready while all brokers are dead, then ready again',
    'readiness with heartbeats: unready while the password is wrong, then ready again',

    // Routing around a bad broker
    'list: calls continue while a broker is full, and use it again once it recovers',
    'messages rerouted from a full shared broker stay in their own cluster',
    'queueLength() counts the other brokers while one hangs and lapses',
    'the routing option overrides the default timeouts',
    'only the writer reconnects when its connection is killed',
    'delayed messages arrive on time after a broker restart',
    'an unstarted subscriber gets events even if a closed port is announced first',
    'failover: a fire-and-forget message is resent, even if the pause exceeds writeTimeout',
    'an announced Sentinel is identified in the log',
    'slow links: leases are acknowledged even if a round trip exceeds readTimeout',

    // Outages and interrupted reads
    'outages: waiting jobs and events outlast sendTimeout while every broker pauses',
    'requeues: one for destroy() survives a reset before Redis runs it',
    'lagging subscribers: events stay in order when two brokers join together',
    'idle senders: jobs are stored once after an unnoticed failover and return',

    // The `atLeastOnce` option
    'atLeastOnce: a backlog is redelivered when its broker is killed',
    'atLeastOnce: a backlog is redelivered when its broker freezes',
    'atLeastOnce: a full outbox evicts copies and logs a warning',
    'atLeastOnce: a message requeued by stop() survives a broker crash',
    'full outbox: new jobs are refused while brokers are full, and accepted afterward',
    'jobs: a producer that floods full brokers gets an error, but loses no accepted jobs',
    'calls: a stock service answers requests that were resent after a restart (plain)',
    "calls: a restart only resends that broker's calls, and duplicate replies are dropped",
    'calls: callTimeout still applies while every broker is down, with atLeastOnce',

    // Leases, dead letters and limits
    'leases: a service works off a backlog of calls that has filled every broker',
    'leases: a stock queue can read messages recovered from a dead worker',
    'leases: running messages are requeued in order on SIGTERM',
    "leases: a job that finishes within the SIGTERM grace period doesn't run again",
    'dead letters: a reason has the last error, and stays behind when a queue takes its job',
    'dead letters: an undecodable packet is kept, in a list that a queue can read',
    'stored data: everything from 60da349e opens whole',
    'failing handlers: a job is retried however its handler fails',
    "failing handlers: a job that reschedules itself and rejects doesn't multiply",
    'withRetries: a job is retried, rescheduled, dropped or dead-lettered',
    'job recipes: a failing job reaches the error tracker, and then the dead letter handler',
    'sendAndConfirm: each call gets its own outcome (atLeastOnce: true)',
    'sendAndConfirm: its confirmations wake the event loop, but ordinary ones wait',
    "sendAndConfirm: a waiting call doesn't keep its job while the broker is down",
    'sendAndConfirm: a settled call keeps nothing',
    "bad keys: NOPERM is reported, and doesn't affect later flushes",
    "failing handlers: a call that rpc can't answer fails at once, unless rpc hides the failure",
    'failing handlers: calls succeed if the service still has a cluster option',
    '@imqueue/job: an immediate retry runs while all brokers are full',
    'handlerTimeout: a hung handler loses its slot and its lease',
    'concurrency 2: the backlog waits in Redis (safeDelivery: true)',
    'pace: a backlog only starts a limited number of handlers at once (default)',
    'pace: a backlog only starts a limited number of handlers at once (atLeastOnce)',
    "pace: a listener that doesn't return its work doesn't flood a pool (default)",
    'resets: a batch of calls survives its connection (full: false)',
    'kills: 500 awaited jobs with 0 bytes of text survive their sender (atLeastOnce: false)',
    'backlogs: losing the connection during an unleased pop is logged',
    'late calls: skipping leaves nothing behind and spares delayed calls, with atLeastOnce and concurrency',
    "one queue: calls move off a broker that the service doesn't read",
    'busy process: handles several 5 MB replies per turn',
    "fleet cost: a scheduled job doesn't wake every sender and reader",
    'flush() rejects with every failure since the previous flush',
    'limits: a flood of events leaves time for timers',
    'limits: the log accounts for every failed message, even on process.exit()',

    // The host process
    "a blocked event loop doesn't delay sends",
    'pending sends are flushed on process.exit()',
    'pending sends are flushed on SIGTERM',
    'handler failures are emitted as errors, and send() rejects bad arguments',
    "handlers don't inherit another request's async context",
    'packets: an unsendable reply reaches the caller as an error, with atLeastOnce',
    'signals: a job finishes after SIGTERM when a NestJS-style hook sends and re-raises it',
    'packets: only packets with the same UUID and content count as duplicates, with safeDelivery',

    // A process's start and end
    'signals: a worker whose own listener closes its database takes no more jobs',
    'shutdown(): event handlers that wait for a later event get it',
    'short scripts: jobs survive destroy() if the first heartbeat comes while start() waits',
    'listener results: a rejection ends the process and spares the backlog, by default',
    "finished jobs: those that outlive their worker's destroy() aren't requeued",
    "finished jobs: those that fail after a SIGTERM hook's destroy() are kept",

    // Credentials, permissions and TLS
    'URLs: each broker can have its own password, and none is ever exposed',
    'credentials: a connection that starts getting NOAUTH is replaced',
    'rejected renewal: a worker runs every job once, by default',
    'messages are delivered under an ACL that forbids RPOP, CLIENT, INFO and CONFIG',
    'permissions: a forbidden EVAL logs one warning that explains the cost',
    'TLS: messages and events are delivered with each valid configuration',
    'TLS: each misconfiguration fails with an error that names the cause',
    "security: a forged lease index can't reach keys outside its queue",
];
