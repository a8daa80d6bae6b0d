'use strict';

// When a whole service can't reach a broker, its senders must detect that and move their messages.

const { countCommand } = require('../../../../../harness/info.js');
const { monotonicNow, sleep } = require('../../../../../harness/wait.js');
const { findLeased } = require('../brokers.js');
const {
    CALLS_AND_JOBS,
    atMost,
    checkNothingLost,
    eventually,
    noMessage,
    noWarning,
} = require('../checks.js');
const { SUBSCRIBING_SERVICE } = require('../layout.js');

const DETECT_WITHIN_MS = 5000;
/** A message counts as stranded if it starts more than this long after it first could have. */
const START_WITHIN_MS = 8000;
/** How long traffic continues after the service loses the broker. */
const TRAFFIC_MS = 7000;
/** Long enough for the senders to see that the service is down everywhere. */
const DOWNTIME_MS = 3000;
/** Long enough to see which broker carries the gateway's events. */
const WARM_UP_MS = 2000;

const missedBroker = {
    title: 'senders work around a broker that a restarted service never reaches',
    async run(fleet) {
        const [broker] = fleet.living('broker');
        const old = fleet.processesOf('Billing');
        const members = await Promise.all(old.map(() => fleet.addMember('pods')));

        await Promise.all(members.map(member => fleet.cut(member, { peer: broker })));
        await Promise.all(old.map(member => fleet.retire(member)));
        await fleet.startTraffic();
        await sleep(DOWNTIME_MS);
        await Promise.all(members.map(member => fleet.startPods(member, 'Billing')));
        return checkWorkaround(fleet, { broker, service: 'Billing' });
    },
};

const cut = {
    title: 'senders work around a broker that a subscribing service is cut off from',
    async run(fleet) {
        const service = SUBSCRIBING_SERVICE;
        const brokers = fleet.living('broker');
        const countEvents = () =>
            Promise.all(brokers.map(broker => countCommand(broker.process, 'publish')));
        const before = await countEvents();

        await fleet.startTraffic();
        await sleep(WARM_UP_MS);

        // Cut off the broker that carries the most events. Redis keeps writing to the service's
        // dead subscriptions there, so they still look alive, which makes the cut harder to detect.
        const events = (await countEvents()).map((count, index) => count - before[index]);
        const broker = brokers[events.indexOf(Math.max(...events))];

        await Promise.all(
            fleet.processesOf(service).map(member => fleet.cut(member, { peer: broker })),
        );
        return checkWorkaround(fleet, { broker, service });
    },
};

/** Call this as soon as the service has lost the broker. It heals the cut after checking. */
async function checkWorkaround(fleet, { broker, service }) {
    const since = monotonicNow();

    await sleep(TRAFFIC_MS);
    await fleet.stopTraffic();

    const stranded = await eventually(
        async () => [await checkStranded(fleet, { broker, service, since })],
        START_WITHIN_MS,
    );
    const warnings = fleet.ledger.warnings.filter(({ text }) => text.endsWith('[queueUnread]'));
    const isCorrect = ({ text }) => text.includes(`${broker.address}:6379`);
    // Unlike any one pod, the gateway calls the service constantly, so it's sure to log a warning.
    const delays = warnings
        .filter(({ pod }) => pod.startsWith('gateway'))
        .filter(warning => isCorrect(warning) && warning.text.includes(`reads imq:${service} `))
        .map(({ at }) => Math.max(Math.round(at - since), 0));

    await Promise.all(fleet.processesOf(service).map(member => fleet.heal(member)));
    return [
        atMost('ms until the gateway logs queueUnread', Math.min(...delays), DETECT_WITHIN_MS),
        noWarning(
            'queueUnread warnings about other brokers',
            warnings.filter(warning => !isCorrect(warning)),
        ),
        ...stranded,
        ...(await checkNothingLost(fleet)),
    ];
}

/**
 * Messages that the service had already leased on that broker are a documented exception. They only
 * have to arrive once the cut has healed.
 */
async function checkStranded(fleet, { broker, service, since }) {
    const leased = new Set(await findLeased(broker, service));
    const messages = fleet.ledger
        .messages(...CALLS_AND_JOBS)
        .filter(({ id, to }) => to === service && !leased.has(id));
    const isStranded = ({ at, delay, started }) =>
        !(started[0]?.at <= Math.max(at + delay, since) + START_WITHIN_MS);

    return noMessage(
        `stranded calls and jobs, apart from ${leased.size} leased`,
        messages,
        isStranded,
    );
}

module.exports = { cut, missedBroker };
