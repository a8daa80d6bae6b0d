'use strict';

// What the scenarios with `safeDelivery` share.

/** With this lifetime, which is the default of newer cores, no lease expires during a scenario. */
const SAFE = { safeDelivery: true, safeDeliveryTtl: 300_000 };

const scenario = (run, more) => ({ control: false, run, ...more });
const times = (count, action) => Array.from({ length: count }, action);
const keys = async (world, pattern) =>
    (await Promise.all(world.fleet.brokers.map(broker => broker.call('KEYS', pattern)))).flat();

const leases = world => keys(world, '*:worker:*');
const crashCounts = world => keys(world, '*:crashes:*');

module.exports = { SAFE, crashCounts, keys, leases, scenario, times };
