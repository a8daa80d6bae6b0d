'use strict';

/** A message may still be in its broker if it was sent this short before the crash. */
const IN_FLIGHT_MS = 200;

/**
 * Separates the calls that were lost with a killed broker from those that nothing explains. Until a
 * broker is removed, @imqueue/core sends messages to it.
 *
 * @param {object[]} calls - without an answer: `{ number, broker, routedAt }`
 * @param {object[]} traces - of the service, per call: `{ receivedAt, answeredBy, answeredAt }`
 * @param {object[]} deaths - of brokers: `{ endpoint, at }`
 * @param {number} span - for how many ms after its death a broker may still get messages
 * @returns {{ explained: number, failed: object[] }}
 */
function judgeLosses(calls, traces, deaths, span) {
    const inDead = (broker, moment) =>
        deaths.some(
            ({ endpoint, at }) =>
                endpoint === broker && moment >= at - IN_FLIGHT_MS && moment <= at + span,
        );
    const failed = calls
        .map((call, index) => ({ ...call, ...traces[index] }))
        .filter(({ broker, routedAt, receivedAt, answeredBy, answeredAt }) => {
            const requestLost = receivedAt === undefined && inDead(broker, routedAt);
            return !requestLost && !inDead(answeredBy, answeredAt);
        });

    return { explained: calls.length - failed.length, failed };
}

exports.judgeLosses = judgeLosses;
