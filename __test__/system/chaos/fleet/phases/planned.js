'use strict';

// Routine operations, which must not cause any losses, duplicates or warnings.

const { countCommand } = require('../../../../../harness/info.js');
const { sleep } = require('../../../../../harness/wait.js');
const { countBacklog } = require('../brokers.js');
const {
    atLeast,
    checkConnections,
    checkUndisturbed,
    equal,
    noMessage,
    noWarning,
} = require('../checks.js');
const { PROCESSES_PER_SERVICE, SERVICES, jobQueueOf } = require('../layout.js');

const BROKERS = 3;
/** Long enough for a gateway that can't keep up with its replies to fall far behind. */
const BUSY_TURNS = 50;
/** A turn of the gateway's event loop takes 200 ms, or longer if it has to wait for the CPU. */
const ANSWER_WITHIN_TURNS = 15;
/** Events only move to a new broker after 7 seconds. */
const NEW_BROKER_MS = 9000;
const BACKLOG_JOBS = 600;
const BACKLOG_SCHEDULED_JOBS = 60;
/** Makes the scheduled jobs come due in the middle of the drain. */
const BACKLOG_DELAY_MS = 5000;

const start = {
    title: 'every pod connects to every broker',
    async run(fleet) {
        await Promise.all(Array.from({ length: BROKERS }, () => fleet.addMember('broker')));
        for (let round = 0; round < PROCESSES_PER_SERVICE; round += 1) {
            await Promise.all(SERVICES.map(service => fleet.addPods(service)));
        }
        await fleet.addSender('gateway', SERVICES);
        return [...(await checkConnections(fleet)), noWarning('warnings', fleet.ledger.warnings)];
    },
};

const busy = {
    title: 'a saturated gateway gets its replies promptly',
    async run(fleet) {
        await fleet.startTraffic();

        const [gateway] = fleet.living('gateway');
        const turnMs = await gateway.process.call('measureTurns', BUSY_TURNS);
        const limitMs = Math.round(ANSWER_WITHIN_TURNS * turnMs);
        const checks = await checkUndisturbed(fleet);
        const calls = fleet.ledger.messages('call');
        const isLate = ({ answered, at }) => !(answered[0]?.at - at <= limitMs);

        return [noMessage(`calls that took over ${limitMs} ms`, calls, isLate), ...checks];
    },
};

const deploy = {
    title: 'a rolling deploy goes unnoticed',
    async run(fleet) {
        await fleet.startTraffic();
        for (const old of fleet.processesOf('Orders')) {
            await fleet.addPods('Orders');
            await fleet.retire(old);
        }
        return [...(await checkUndisturbed(fleet)), ...(await checkConnections(fleet))];
    },
};

const drain = {
    title: "a drain moves a broker's backlog without disturbing any traffic",
    async run(fleet) {
        const [broker] = fleet.living('broker');
        const backlog = () => countBacklog(broker, jobQueueOf('Reports'));

        await leaveBacklog(fleet, 'Reports');
        await fleet.startTraffic();

        const before = await backlog();
        const command = fleet.announcer(broker, 'drain', '--stopping', '--timeout', '25');
        const { code } = await command.exited;
        const after = await backlog();
        const warnings = command.lines.filter(line => /WARN|ERROR/.test(line));

        // Like a preStop hook, this stops Redis whether or not the drain succeeded.
        await fleet.stop(broker, 'SIGTERM');
        const badExits = fleet.ledger.violations.map(({ text }) => text);
        const worker = await fleet.addPods('Reports', 1);
        const checks = await checkUndisturbed(fleet);

        await fleet.retire(worker);
        return [
            atLeast('jobs on the broker before the drain', before, BACKLOG_JOBS / 10),
            equal('jobs on the broker after the drain', after, 0),
            equal('exit code of the drain', code, 0),
            equal('warnings from the drain', warnings.length, 0, warnings),
            equal('unclean exits of the broker', badExits.length, 0, badExits),
            ...checks,
        ];
    },
};

const scaleOut = {
    title: 'a new broker takes traffic without disturbing any',
    async run(fleet) {
        await fleet.startTraffic();
        const broker = await fleet.addMember('broker');
        const [connections] = await Promise.all([checkConnections(fleet), sleep(NEW_BROKER_MS)]);

        return [
            ...connections,
            atLeast('writes to the new broker', await countCommand(broker.process, 'lpush'), 100),
            ...(await checkUndisturbed(fleet)),
        ];
    },
};

/** Queues jobs for a service that isn't running. The sender exits, so only a drain saves them. */
async function leaveBacklog(fleet, to) {
    const script = await fleet.addSender('script', [to]);

    await script.process.call('send', { count: BACKLOG_JOBS, kind: 'job', to });
    await script.process.call('send', {
        count: BACKLOG_SCHEDULED_JOBS,
        delay: BACKLOG_DELAY_MS,
        kind: 'scheduled job',
        to,
    });
    await fleet.retire(script);
}

module.exports = { busy, deploy, drain, scaleOut, start };
