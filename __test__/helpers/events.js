'use strict';

const { sleep } = require('../../scripts/workload/wait.js');

// Reads the events that listen-process.js, announce-process.js and similar programs print.

const isEvent =
    wanted =>
    ({ event }) =>
        event === wanted;

const isAdd = isEvent('add');
const isAnnounced = isEvent('announced');
const isRemove = isEvent('remove');

/** How many brokers a listener has added, and how many it has removed. */
function outcome({ lines }) {
    return { adds: lines.filter(isAdd).length, removes: lines.filter(isRemove).length };
}

/** The ids of the brokers that a listener knows. */
async function fleetOf(program) {
    const { servers } = await program.request('servers');
    return servers.map(({ id }) => id).sort();
}

/** Resolves once a counter of a listener has reached `count`. */
async function counterReaches(program, name, count) {
    while ((await program.request('servers')).stats[name] < count) {
        await sleep(20);
    }
}

/** Resolves once each listener has heard five more announcements. */
async function hearMore(programs) {
    await Promise.all(
        programs.map(async program => {
            const { stats } = await program.request('servers');
            await counterReaches(program, 'ups', stats.ups + 5);
        }),
    );
}

module.exports = {
    counterReaches,
    fleetOf,
    hearMore,
    isAdd,
    isAnnounced,
    isRemove,
    outcome,
};
