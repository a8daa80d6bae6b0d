'use strict';

/**
 * The scenarios that `npm test` runs: short ones, which together touch each feature. They must also
 * pass on a slow or busy laptop.
 */
exports.QUICK_SCENARIOS = [
    // Messages, delays, events and calls, also with stock services
    'stock peer: messages, delays and events in both directions, plain',
    'stock peer: messages, delays and events in both directions, gzip',
    'abandoned leases of all cores go back to their own queue',
    'a producer sends without start()',
    'clear() deletes a queue, and destroy() does not',
    'a new queue subscribes right after its start',
    'calls of a queue overlap',
    'events: those that wait for a connection keep their order',
    'events: a new subscriber covers the whole fleet once subscribe() resolves',
    'from 3.6: packets in each format, and packets that are none',
    'discoveryOnly leaves the messages to core',

    // Discovery and readiness
    'a broker joins',
    'a broker lapses, leaves and returns, with messages and events',
    'list: with a port, brokers that send heartbeats are used too',
    'list: a service starts while all brokers are down',
    'readiness with heartbeats: all brokers are dead',
    'readiness with heartbeats: the password is wrong',

    // Routing around a bad broker
    'list: a broker is full, and recovers',
    'two clusters of a process share a full broker',
    'queueLength() answers while a broker hangs, and is dropped',
    'the option routing sets the timings',
    'the writer is closed',
    'delayed messages are on time after a reboot',
    'a subscriber that is not started hears of a closed port',
    'failover: a message that nobody watches is written again, even after a pause beyond writeTimeout',
    'the port of a Sentinel is named as such',
    'slow links: leases end although a round trip takes longer than readTimeout',

    // The option `atLeastOnce`
    'atLeastOnce: a broker with a backlog is killed',
    'atLeastOnce: a broker with a backlog freezes',
    'atLeastOnce: the outbox is full',
    'atLeastOnce: a broker is killed with messages that a consumer has put back',
    'jobs: a producer that floods full brokers gets errors, and loses nothing that was accepted',
    'calls: after a restart, a stock service answers the marked copies, plain',
    'calls: a restart repeats no call of another broker, and the client drops second replies',
    'calls: callTimeout holds while no broker works, with atLeastOnce',

    // Leases, dead letters and limits
    'leases: a backlog of calls has filled all brokers',
    'leases: stock queues read what a dead worker has left',
    'leases: running messages return in their order when a worker ends by SIGTERM',
    'leases: a job that ends within the grace of SIGTERM does not run again',
    'dead letters: a packet that cannot be decoded is kept, and its list can be read',
    'handlerTimeout: a handler that hangs loses its slot and its lease',
    'concurrency 2: a backlog waits in Redis, safeDelivery true',
    'backlogs: a pop without a lease that loses its connection is logged',
    'late calls: they leave nothing behind, and a delayed call runs, with atLeastOnce and a limit',
    'one queue: calls leave a broker that the service lacks',
    'busy process: takes several 5 MB replies per turn',
    'fleet cost: a scheduled job does not wake every sender and every reader',
    'flush() rejects with the failures since the last one',
    'limits: a flood of events leaves time for timers',
    'limits: the log counts each failed message, also at process.exit()',

    // The process around the transport
    'a send is not held back by a blocked event loop',
    'a sender ends at once, by process.exit()',
    'a sender ends at once, by SIGTERM',
    'handlers throw and reject',
    'no handler runs in the async context of another request',
    'guest: a reply that cannot be sent becomes an error, with atLeastOnce',
    'guest: SIGTERM lets a job end, and a hook sends and raises it again, as in NestJS',
    'guest: only a real copy is a duplicate, with safeDelivery',

    // Logins, rights and TLS
    'URLs: three brokers with three passwords share the calls, and no password is shown',
    'credentials: a connection whose login Redis has ended is replaced',
    'an ACL forbids RPOP, CLIENT and INFO',
    'rights: without EVAL, one warning names the command and what it costs',
    'TLS: good options carry messages and events',
    'TLS: each bad option is named',
    'security: a forged lease index does not reach keys outside its queue',
];
