'use strict';

const { sleep, waitFor } = require('../../../../harness/wait.js');
const { createRandom } = require('../seeded-random.js');

const [MIN_BROKERS, MAX_BROKERS] = [3, 5];
/** How long a slot is left alone after a fault. */
const COOLDOWN_MS = 3000;
const HEAL_TIMEOUT_MS = 120_000;
const DRAIN_TRIES = 3;

/** Listing a kind twice makes it twice as likely. */
const KINDS = {
    broker: ['kill', 'kill', 'freeze', 'cut', 'cut', 'reset', 'fill', 'slow', 'drain', 'add'],
    client: ['kill', 'redeploy', 'freeze', 'cut', 'slow'],
    service: ['kill', 'kill', 'redeploy', 'redeploy', 'freeze', 'cut', 'slow'],
};

/**
 * Each fault resolves once it has healed, with the victim's replacement if there is one. `during`
 * records the affected period in the ledger.
 */
const FAULTS = {
    add: ({ cluster, slot }) => cluster.add(slot),

    async kill({ cluster, during, member, ms }) {
        const isBroker = member.role === 'broker';

        await during(() => (isBroker ? member.process.kill() : cluster.stop(member, 'SIGKILL')));
        await sleep(ms);
        return isBroker ? cluster.startRedis(member) : cluster.add(member);
    },

    async redeploy({ cluster, during, member }) {
        await during(() => cluster.stop(member, 'SIGTERM'));
        return cluster.add(member);
    },

    freeze: ({ during, member, ms }) =>
        during(async () => {
            member.process.signal('SIGSTOP');
            await sleep(ms);
            member.process.signal('SIGCONT');
        }),

    cut: ({ cluster, directions, during, member, ms }) =>
        during(async () => {
            await cluster.cut(member, { directions });
            await sleep(ms);
            await cluster.heal(member);
        }),

    /** Uses a token bucket, since not every kernel has netem. Excess traffic queues up. */
    slow: ({ cluster, during, member, ms }) =>
        during(async () => {
            const tc = line => cluster.exec(member, 'tc', 'qdisc', ...line.split(' '));

            await tc('add dev eth0 root tbf rate 200kbit burst 4kb latency 300ms');
            await sleep(ms);
            await tc('delete dev eth0 root');
        }),

    reset: ({ during, member }) =>
        during(async () => {
            await member.process.call('CLIENT', 'KILL', 'LADDR', `${member.address}:6379`);
        }),

    fill: ({ during, member, ms }) =>
        during(async () => {
            await member.process.call('CONFIG', 'SET', 'maxmemory', 1);
            await sleep(ms);
            await member.process.call('CONFIG', 'SET', 'maxmemory', 0);
        }),

    /** Other faults can make a drain fail, so this retries like an operator would. */
    drain: ({ cluster, during, member }) =>
        during(async () => {
            for (let tries = 0; tries < DRAIN_TRIES; tries += 1) {
                const drain = cluster.announcer(member, 'drain', '--timeout', '30');

                if ((await drain.exited).code === 0) {
                    return cluster.stop(member, 'SIGTERM');
                }
            }
            return cluster.ledger.violate(`${member.name} cannot be drained`);
        }),
};

/**
 * Plans which fault hits which slot and when, using the seed as the only source of randomness. A
 * slot is a host that runs one member, and later its replacements. Faults can overlap, but always
 * spare one slot per role.
 */
function planFaults(roles, { seconds, seed }) {
    const random = createRandom(seed);
    const slots = roles.map((role, index) => ({ freeAt: 0, host: index + 1, role }));
    const faults = [];

    for (let at = 1000; at < 1000 * seconds; at += random.between(100, 2000)) {
        const role = random.pick(['broker', 'broker', 'broker', 'service', 'service', 'client']);
        const kind = random.pick(KINDS[role]);
        const ms = random.chance(0.5) ? random.between(200, 2000) : random.between(2000, 9000);
        const directions = random.pick([['in'], ['out'], ['in', 'out']]);
        const all = slots.filter(slot => slot.role === role && !slot.isDrained);
        const free = all.filter(slot => slot.freeAt <= at);

        // Add a broker instead of draining one when the fleet is at its minimum size.
        if (kind === 'add' || (kind === 'drain' && all.length <= MIN_BROKERS)) {
            if (all.length < MAX_BROKERS) {
                slots.push({ freeAt: at + COOLDOWN_MS, host: slots.length + 1, role });
                faults.push({ at, kind: 'add', slot: slots.at(-1) });
            }
        } else if (free.length > 1) {
            // Never stop the first client, so that all of its calls are checked for loss.
            const stopsClient = role === 'client' && ['kill', 'redeploy'].includes(kind);
            const slot = stopsClient ? free.at(-1) : random.pick(free);

            Object.assign(slot, { freeAt: at + ms + COOLDOWN_MS, isDrained: kind === 'drain' });
            faults.push({ at, kind, ms, slot, ...(kind === 'cut' && { directions }) });
        }
    }
    return { faults, slots };
}

/**
 * Runs the plan, and resolves once every fault has healed. Processes start slowly on a busy
 * machine, so a fault may be postponed until its slot has recovered and another slot with the same
 * role is healthy.
 */
async function injectFaults(cluster, { faults, slots }) {
    const isHealthy = slot => slot.member && !slot.member.isStopped && !slot.isHit;
    const inject = async ({ at, slot, ...fault }) => {
        const others = slots.filter(other => other !== slot && other.role === slot.role);

        await Promise.all([sleep(at), slot.healed]);
        await waitFor(() => (slot.isHit = others.some(isHealthy)), HEAL_TIMEOUT_MS);

        const { member } = slot;
        const during = action => cluster.ledger.during({ ...fault, member }, action);
        const replacement = await FAULTS[fault.kind]({ ...fault, cluster, during, member, slot });

        Object.assign(slot, { isHit: false, member: replacement ?? member });
    };
    const fail = error => cluster.ledger.violate(`a fault has failed: ${error.stack}`);

    await Promise.all(faults.map(fault => (fault.slot.healed = inject(fault).catch(fail))));
}

module.exports = { injectFaults, planFaults };
