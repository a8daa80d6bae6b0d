// @ts-check
'use strict';

const { channel } = require('node:diagnostics_channel');

/** Documented in index.d.ts. */
const CHANNELS = {
    add: channel('imqueue-udp-cluster:add'),
    circuitClose: channel('imqueue-udp-cluster:circuitClose'),
    circuitOpen: channel('imqueue-udp-cluster:circuitOpen'),
    notice: channel('imqueue-udp-cluster:notice'),
    remove: channel('imqueue-udp-cluster:remove'),
    update: channel('imqueue-udp-cluster:update'),
};

/**
 * Publishes a message on a channel.
 *
 * @param {keyof typeof CHANNELS} name
 * @param {() => object} makeMessage - called only if the channel has subscribers
 */
function publish(name, makeMessage) {
    if (CHANNELS[name].hasSubscribers) {
        CHANNELS[name].publish(makeMessage());
    }
}

/** The name that the second argument of an event has in the message. */
const DETAILS = {
    add: undefined,
    circuitClose: 'cause',
    circuitOpen: 'cause',
    remove: 'reason',
    update: 'previousId',
};

/**
 * Publishes an event of a manager, if it is about a broker.
 *
 * @param {object} manager
 * @param {string} event
 * @param {unknown[]} args
 */
function publishEvent(manager, event, [server, value]) {
    if (Object.hasOwn(DETAILS, event)) {
        const name = /** @type {keyof typeof DETAILS} */ (event);
        const detail = DETAILS[name];
        publish(name, () => ({ manager, server, ...(detail && { [detail]: value }) }));
    }
}

module.exports = { publish, publishEvent };
