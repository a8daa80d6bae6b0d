'use strict';

// Helpers that several scenario files share.

/** The TTL is the default in newer cores, and long enough that no lease expires in a scenario. */
const SAFE = { safeDelivery: true, safeDeliveryTtl: 300_000 };

/** The commands allowed by the ACL that @imqueue documents for core. */
const CORE_ACL =
    `lpush brpop blmove lmove llen del exists set setnx zadd zrangebyscore zremrangebyscore evalsha eval
    script|exists script|load publish subscribe unsubscribe psubscribe scan client|setname client|list config|get info quit`
        .split(/\s+/)
        .map(command => `+${command}`);

/** A scenario that has no useful comparison with core's manager. See index.js for `more`. */
const scenario = (run, more) => ({ control: false, run, ...more });
const onAll = (world, ...command) =>
    Promise.all(world.fleet.brokers.map(broker => broker.call(...command)));
const keys = async (world, pattern) => (await onAll(world, 'KEYS', pattern)).flat();

/** All keys except the presence keys and the sweeper's lock, which expire within seconds. */
const lastingKeys = async world =>
    (await keys(world, '*')).filter(key => !/:(reader-presence|sweeper)$/.test(key));
const leases = world => keys(world, '*:worker:*');
const deadLetters = async (world, queue = 'Work') =>
    (await onAll(world, 'LRANGE', `imq:${queue}:dead-letters`, 0, -1)).flat();
const reasons = async (world, queue = 'Work') =>
    (await onAll(world, 'HVALS', `imq:${queue}:dead-letters:reasons`))
        .flat()
        .map(text => JSON.parse(text));
const setMaxMemory = (world, bytes) => onAll(world, 'CONFIG', 'SET', 'maxmemory', bytes);
const scheduled = async (world, queue = 'Work') =>
    (await onAll(world, 'ZRANGE', `imq:${queue}:delayed`, 0, -1)).flat();
const failureCounts = world => keys(world, '*:failures:*');

/** Wraps a `world.expect()` condition to skip retry backoffs, which can take minutes. */
const withoutBackoff =
    (world, condition, queue = 'Work') =>
    async () => {
        const makeDue = `for _, packet in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1)) do redis.call('ZADD', KEYS[1], 1, packet) end`;

        await onAll(world, 'EVAL', makeDue, 1, `imq:${queue}:delayed`);
        return condition();
    };

/** Switches the world to a manager with a fixed broker list. Existing queues aren't affected. */
function useList(world, brokers, options) {
    const manager = world.createManager({ brokers, port: undefined, ...options });

    world.options.clusterManagers = [manager];
    return manager;
}

const MB = 1_000_000;

/** Returns a function that reports this process's peak memory growth since now, in MB. */
function watchMemory() {
    const before = process.memoryUsage.rss();

    return () => Math.round((1024 * process.resourceUsage().maxRSS - before) / MB);
}

module.exports = {
    CORE_ACL,
    MB,
    SAFE,
    deadLetters,
    failureCounts,
    keys,
    lastingKeys,
    leases,
    onAll,
    reasons,
    scenario,
    scheduled,
    setMaxMemory,
    useList,
    watchMemory,
    withoutBackoff,
};
