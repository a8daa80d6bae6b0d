'use strict';

// An rpc service that returns its argument, and a client that calls it, each in a child process.

const { fork } = require('node:child_process');
const { once } = require('node:events');

const { waitForReaders } = require('./index.js');

/**
 * @param {object} fleet - of `startFleet`, without other readers
 * @param {object} [manager] - options of our manager. Without them, core alone uses a fixed list
 * @param {object} [queue] - more options of the service and the client
 */
async function startEcho(fleet, manager, queue) {
    const settings = manager
        ? { manager: { ...manager, port: fleet.port } }
        : { cluster: fleet.brokers.map(({ host, port }) => ({ host, port })) };
    const children = ['service', 'client'].map(role =>
        fork(require.resolve('./echo-process.js'), [role, JSON.stringify({ ...settings, queue })]),
    );
    const exits = children.map(child => once(child, 'exit'));
    const reply = async child => {
        const failed = Promise.race(exits).then(() =>
            Promise.reject(new Error('an echo process has exited')),
        );

        return (await Promise.race([once(child, 'message'), failed]))[0];
    };

    await Promise.all(children.map(reply));
    await Promise.all(fleet.brokers.map(broker => waitForReaders(broker)));
    return {
        pids: children.map(child => child.pid),

        /**
         * Makes calls for `ms`: either `inFlight` at a time, or `rate` a second.
         *
         * @param {{ bytes?: number, inFlight?: number, ms: number, rate?: number }} load
         * @returns {Promise<{ calls: number, latency: number, rate: number }>} with the median in ms, and calls a second
         */
        run(load) {
            children[1].send(load);
            return reply(children[1]);
        },

        async close() {
            children.forEach(child => child.kill('SIGKILL'));
            await Promise.all(exits);
        },
    };
}

exports.startEcho = startEcho;
