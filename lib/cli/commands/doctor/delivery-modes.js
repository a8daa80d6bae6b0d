'use strict';

// Checks that a service and its clients agree on `atLeastOnce`. All we have to go by is the
// connections that read a queue, so a process that only sends jobs is invisible here.

const { isReplyQueue } = require('../../fleet/keys.js');
const { warning } = require('../../fleet/problems.js');
const { list } = require('../../format.js');

/** @typedef {import('../../fleet/consumers.js').Consumer} Consumer */

/** By rpc's convention, a client of `Orders` reads replies from `OrdersClient-HOST-N:client`. */
const CLIENT_SUFFIX = /Client-[^:]+-\d+:client$/;

/**
 * Yields a warning for each queue with mixed modes, and a string for anything it can't check.
 *
 * @param {[key: string, consumers: Consumer[]][]} readers - each queue's readers on each broker
 * @param {boolean} isRequired - also warn about a queue where nobody uses at-least-once delivery
 */
function* checkDeliveryModes(readers, isRequired) {
    const services = groupByService(readers);
    const queues = new Set(readers.map(([key]) => key));
    const isUsed = readers.some(([, consumers]) => consumers.some(one => one.isAtLeastOnce));

    if (readers.length === 0) {
        yield 'no services or clients are reading a queue';
    }
    for (const [key, processes] of services) {
        const unprotected = [...processes.keys()].filter(name => !processes.get(name));

        if (unprotected.length > 0 && (isRequired || unprotected.length < processes.size)) {
            yield warning(
                'notAtLeastOnce',
                `can lose messages. These processes use it without atLeastOnce: ${list(unprotected)}`,
                key,
            );
        } else if (isUsed && !isRequired && (!queues.has(key) || isReplyQueue(key))) {
            yield 'some clients could not be matched to a service. Pass --at-least-once to check them';
        }
    }
}

/** Maps each service's queue to its consumers and clients, and each of those to `isAtLeastOnce`. */
function groupByService(/** @type {[string, Consumer[]][]} */ readers) {
    /** @type {Map<string, Map<string, boolean>>} */
    const services = new Map();

    for (const [key, consumers] of readers) {
        const service = key.replace(CLIENT_SUFFIX, '');
        const processes = services.get(service) ?? new Map();

        for (const { isAtLeastOnce, owner } of consumers) {
            const name = `${isReplyQueue(key) ? 'client' : 'consumer'} ${owner}`;

            // One broker is enough, since the process may still be connecting to the others.
            processes.set(name, Boolean(isAtLeastOnce || processes.get(name)));
        }
        services.set(service, processes);
    }
    return services;
}

exports.checkDeliveryModes = checkDeliveryModes;
