'use strict';

const { waitFor } = require('../../harness/wait.js');

/** Redis arguments that skip the 5-second wait before a replica's initial sync. */
const QUICK_SYNC = ['--repl-diskless-sync-delay', '0'];

async function replicate(replica, primary) {
    await replica.call('REPLICAOF', primary.host, primary.port);
    await waitFor(
        async () => /state=online/.test(await primary.call('INFO', 'replication')),
        30_000,
    );
    await waitFor(
        async () => /master_link_status:up/.test(await replica.call('INFO', 'replication')),
        30_000,
    );
}

/** Performs a planned failover, which swaps the two roles without losing any writes. */
async function failOver(primary, replica) {
    await primary.call('FAILOVER');
    await waitFor(async () => (await replica.call('ROLE'))[0] === 'master', 30_000);
}

module.exports = { QUICK_SYNC, failOver, replicate };
