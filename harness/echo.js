'use strict';

// An rpc service that returns its argument, and a client that calls it, each in a child process.

const { CommandProcess } = require('./command-process.js');
const { waitForReaders } = require('./index.js');

/** A run that overshoots by this much has lost a call, and would never finish. */
const RUN_TIMEOUT_MS = 120_000;

/**
 * @typedef {object} EchoSubject
 * @property {object} [manager] - options for our manager. If omitted, core uses a fixed list
 * @property {object} [queue] - extra options for the service and the client
 * @property {{ file: string }} [peer] - replaces Redis with another transport. These settings are
 *     passed to the `createManager` function that `file` exports
 */

/**
 * @param {{ host: string, port: number }[]} brokers - from `startFleet`, with no other readers
 * @param {EchoSubject} subject
 * @param {number[]} [ports] - where to connect to each broker, if it's behind a proxy
 */
async function startEcho(brokers, subject, ports = brokers.map(broker => broker.port)) {
    const places = brokers.map(({ host }, index) => ({ host, port: ports[index] }));
    const settings = { ...subject, brokers: places };
    const parties = ['service', 'client'].map(
        role => new CommandProcess(require.resolve('./echo-process.js'), { ...settings, role }),
    );
    const [service, client] = parties;

    await Promise.all(parties.map(party => party.call('start')));
    await Promise.all(brokers.map(broker => waitForReaders(broker)));
    return {
        pids: parties.map(party => party.pid),

        /**
         * Makes calls for `ms`, either `inFlight` at a time or at `rate` per second. With
         * `inFlight`, you can pass a `count` of calls instead of `ms`. Each call's argument is a
         * list of records that serializes to roughly `bytes`. The method returns at once, or after
         * `waitMs`.
         *
         * @param {{ bytes?: number, count?: number, inFlight?: number, ms?: number, rate?: number,
         *     waitMs?: number }} load
         * @returns {Promise<{ calls: number, latency: number, rate: number }>} `latency` is the
         *     median in ms, and `rate` is in calls per second
         */
        run: load =>
            service.unlessExited(client.call('run', load, (load.ms ?? 0) + RUN_TIMEOUT_MS)),
        close: () => Promise.all(parties.map(party => party.kill())),
    };
}

exports.startEcho = startEcho;
