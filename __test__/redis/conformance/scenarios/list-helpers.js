'use strict';

/** Makes this world's new queues use a manager with only the listed brokers. */
function useList(world, brokers, options) {
    const manager = world.createManager({ brokers, port: undefined, ...options });

    world.options.clusterManagers = [manager];
    return manager;
}

exports.useList = useList;
