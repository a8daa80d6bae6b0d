'use strict';

const { monotonicNow, sleep } = require('../../../../../harness/wait.js');
const { deleteReplies } = require('../brokers.js');
const { atMost, eventually, noMessage, noWarning } = require('../checks.js');

const CLIENTS = 300;
/** Long enough for the backlogs to count as stalled, which takes 1.5 seconds. */
const STALL_MS = 2000;
/** Long enough to include one slow poll of every backlog. */
const SAMPLE_MS = 4000;
/**
 * Slow polling sends about 140, and fast polling about 700. We count bytes because they're easier
 * than commands to attribute to one process.
 */
const MAX_KB_PER_SECOND_AND_BROKER = 250;

const exitedClients = {
    title: 'replies to clients that have exited cost the brokers little',
    async run(fleet) {
        const brokers = fleet.living('broker');
        const [script, service] = [await fleet.addMember('script'), await fleet.addMember('pods')];

        // The service starts after its callers have exited, so nobody reads its replies.
        await script.process.call('startSender', ['Exports']);
        await script.process.call('callFromNewClients', {
            callsEach: brokers.length,
            count: CLIENTS,
            to: 'Exports',
        });
        await fleet.terminate(script);
        await fleet.startPods(service, 'Exports', 1);

        const handled = await eventually(() => [
            noMessage('calls that never ran', fleet.ledger.messages('call'), hasNotStarted),
        ]);

        await sleep(STALL_MS);
        const rate = Math.round((await measureKbPerSecond(fleet, service)) / brokers.length);

        await fleet.retire(service);
        await Promise.all(brokers.map(broker => deleteReplies(broker, script)));
        return [
            ...handled,
            atMost('kB/s from the idle service to each broker', rate, MAX_KB_PER_SECOND_AND_BROKER),
            noWarning('warnings', fleet.ledger.warnings),
        ];
    },
};

const hasNotStarted = ({ started }) => started.length === 0;

/** Measures the outgoing traffic on a member's host. */
async function measureKbPerSecond(fleet, member) {
    const readBytes = () => fleet.exec(member, 'cat', '/sys/class/net/eth0/statistics/tx_bytes');
    const [before, from] = [await readBytes(), monotonicNow()];

    await sleep(SAMPLE_MS);
    return ((await readBytes()) - before) / (monotonicNow() - from);
}

exports.exitedClients = exitedClients;
