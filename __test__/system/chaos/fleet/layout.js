'use strict';

// The fleet's services and channels.

/** Each service has an rpc queue and a job queue. Its pods call the next two services. */
const SERVICES = ['Orders', 'Billing', 'Search', 'Mail', 'Audit'];
/** The pods of this service also subscribe to events. */
const SUBSCRIBING_SERVICE = 'Audit';
const PROCESSES_PER_SERVICE = 2;
/** A writer, a connection for leases, and readers for calls, jobs and two clients' replies. */
const CONNECTIONS_PER_POD = 6;
/** The gateway publishes an event here for each request. */
const REQUEST_CHANNEL = 'Requests';
/** Enough that every broker is likely to carry at least one channel. */
const MAX_CHANGE_CHANNELS = 12;

/** The channels that pods publish to. Each has a subscriber in every subscribing process. */
function changeChannels(podsPerProcess) {
    const length = Math.min(podsPerProcess, MAX_CHANGE_CHANNELS);

    return Array.from({ length }, (_, index) => `Changes${index}`);
}

function calledBy(service) {
    return [1, 2].map(step => SERVICES[(SERVICES.indexOf(service) + step) % SERVICES.length]);
}

const jobQueueOf = service => `${service}Jobs`;

module.exports = {
    CONNECTIONS_PER_POD,
    PROCESSES_PER_SERVICE,
    REQUEST_CHANNEL,
    SERVICES,
    SUBSCRIBING_SERVICE,
    calledBy,
    changeChannels,
    jobQueueOf,
};
