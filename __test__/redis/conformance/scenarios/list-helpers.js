'use strict';

/** From now on, the queues of this world use a manager with only this list. */
function useList(world, brokers, options) {
    const manager = world.createManager({ brokers, port: undefined, ...options });

    world.options.clusterManagers = [manager];
    return manager;
}

exports.useList = useList;
