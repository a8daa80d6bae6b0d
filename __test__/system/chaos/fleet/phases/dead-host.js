'use strict';

const { sleep } = require('../../../../../harness/wait.js');
const { atLeast, checkNothingLost, eventually } = require('../checks.js');

const SERVICE = 'Search';
const SLOW_CALLS = 60;
/** Long enough for the calls to still be running when the host dies. */
const SLOW_WORK_MS = 4000;
/** Long enough for scheduled jobs to build up on the broker. */
const WARM_UP_MS = 2000;
/** Long enough for the dead broker's heartbeats to lapse. */
const TRAFFIC_MS = 7000;

const deadHost = {
    title: 'no call or job is lost when a broker and half of a service die together',
    async run(fleet) {
        const [[broker], [victim]] = [fleet.living('broker'), fleet.processesOf(SERVICE)];
        const script = await fleet.addSender('script', [SERVICE]);
        const isOnVictim = ({ answered, sender, started }) =>
            sender === script && answered.length === 0 && started[0]?.who === victim.name;

        // A job can be lost if its broker and its worker both die, so this service only gets calls.
        await fleet.startTraffic({ takesNoJobs: SERVICE });
        await sleep(WARM_UP_MS);
        await script.process.call('send', {
            count: SLOW_CALLS,
            kind: 'call',
            to: SERVICE,
            work: SLOW_WORK_MS,
        });

        const interrupted = await eventually(() => {
            const calls = fleet.ledger.messages('call').filter(isOnVictim);

            return [atLeast('slow calls running on the host', calls.length, SLOW_CALLS / 10)];
        }, SLOW_WORK_MS);

        await fleet.powerOff(broker, victim);
        await sleep(TRAFFIC_MS);
        return [...interrupted, ...(await checkNothingLost(fleet))];
    },
};

exports.deadHost = deadHost;
