'use strict';

const { readFile } = require('node:fs/promises');

const { Cluster } = require('../subject');
const { rssKb, threads, udpSockets } = require('../proc');

const MANAGERS = 100;

/** The memory, threads and sockets of managers on one port. */
module.exports = {
    subjects: ['ours', 'peer'],
    rows: [
        {
            title: 'memory of one manager',
            unit: 'KB',
            key: 'first',
            target: { ratio: 1 / 5 },
        },
        {
            // Further managers of the peer take less, since they do nothing: only the first one on
            // a port gets brokers.
            title: 'memory of a further manager on the port',
            unit: 'KB',
            key: 'further',
            target: { most: 100 },
        },
        {
            title: `threads of ${MANAGERS} managers`,
            key: 'threads',
            target: { most: 1 },
        },
        {
            title: `sockets of ${MANAGERS} managers`,
            key: 'sockets',
            target: { most: 1 },
        },
    ],

    async measure({ announce, settle, subject }) {
        // Node.js starts its threads now, so that they do not count.
        await readFile(__filename);
        await subject.load();
        await settle(1500);
        const before = { rss: rssKb(), threads: threads(), sockets: udpSockets() };

        const managers = [start(subject)];
        await announce(1, 10, 1);
        await settle(1500);
        const first = rssKb() - before.rss;

        while (managers.length < MANAGERS) {
            managers.push(start(subject));
        }
        await announce(1, 10, 1);
        await settle(1500);
        return {
            first,
            further: (rssKb() - before.rss - first) / (MANAGERS - 1),
            threads: threads() - before.threads,
            sockets: udpSockets() - before.sockets,
        };
    },
};

function start(subject) {
    const manager = subject.createManager();
    manager.init(new Cluster());
    return manager;
}
