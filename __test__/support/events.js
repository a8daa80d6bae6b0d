'use strict';

const { sleep } = require('../../harness/wait.js');

// Helpers for the events emitted by listen-process.js, announce-process.js and similar fixtures.

const isEvent =
    wanted =>
    ({ event }) =>
        event === wanted;

const isAdd = isEvent('add');
const isAnnounced = isEvent('announced');
const isRelayFailed = ({ code }) => code === 'relayFailed';
const isRemove = isEvent('remove');

/** Counts the brokers that a listener has added and removed. */
function outcome({ events }) {
    return { adds: events.filter(isAdd).length, removes: events.filter(isRemove).length };
}

/** Resolves with the sorted IDs of a listener's current brokers. */
async function fleetOf(program) {
    const { servers } = await program.call('servers');
    return servers.map(({ id }) => id).sort();
}

/** Resolves once a listener's named counter reaches `count`. */
async function counterReaches(program, name, count) {
    while ((await program.call('servers')).stats[name] < count) {
        await sleep(20);
    }
}

/** Resolves once every listener has received five more heartbeats. */
async function waitForHeartbeats(programs) {
    await Promise.all(
        programs.map(async program => {
            const { stats } = await program.call('servers');
            await counterReaches(program, 'ups', stats.ups + 5);
        }),
    );
}

module.exports = {
    counterReaches,
    fleetOf,
    waitForHeartbeats,
    isAdd,
    isAnnounced,
    isRelayFailed,
    isRemove,
    outcome,
};
