'use strict';

// Measures process CPU time and counts Redis commands.

const { readFileSync, readdirSync } = require('node:fs');

const { commandStats } = require('../harness/info.js');

/** Returns the total CPU time of these processes in µs. `threadsOf` defaults to all threads. */
function cpuTime(pids, threadsOf = pid => readdirSync(`/proc/${pid}/task`)) {
    const files = pids.flatMap(pid =>
        threadsOf(pid).map(thread => `/proc/${pid}/task/${thread}/schedstat`),
    );

    return files.reduce((sum, file) => sum + Number.parseInt(readFileSync(file, 'utf8')) / 1000, 0);
}

/** Counts the commands that Redis runs during `work`. */
async function countCommands(broker, work) {
    await broker.call('CONFIG', 'RESETSTAT');
    await work();
    const stats = await commandStats(broker);

    delete stats['config|resetstat'];
    delete stats['client|setinfo'];
    return Object.values(stats).reduce((sum, { calls }) => sum + calls, 0);
}

module.exports = { countCommands, cpuTime };
