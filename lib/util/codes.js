'use strict';

// Every log code and error code. The type checker rejects codes that aren't listed here, and a test
// checks that each one has a section in docs/troubleshooting.md.

/** Mirrors the `LogCode` enums in crates/udp and crates/transport. */
const NATIVE_LOG_CODES = /** @type {const} */ ([
    'allBrokersHung',
    'announceFailed',
    'announceResumed',
    'announceStarted',
    'announceStopped',
    'badSignature',
    'bindFailed',
    'brokerSkipped',
    'brokerUnlisted',
    'callsResent',
    'cleanedUp',
    'clockSkew',
    'commandForbidden',
    'connectionFailed',
    'credentialsFailed',
    'credentialsRejected',
    'deadLetter',
    'dnsChanged',
    'flapping',
    'fleetEmpty',
    'fleetFound',
    'fleetFull',
    'handlerTimeout',
    'interfaceFound',
    'interfaceMissing',
    'invalidHeartbeat',
    'jobsBlocked',
    'jobsRefused',
    'keyFileInvalid',
    'keyRemoved',
    'keysEvicted',
    'keysLoaded',
    'leaseFailed',
    'leaseLost',
    'leasesNotReturned',
    'leasesRecovered',
    'leasesStalled',
    'listening',
    'longInterval',
    'messageTooLarge',
    'nameChanged',
    'noBrokersFound',
    'noSubscriber',
    'outboxFull',
    'panic',
    'pollRejected',
    'pollingFallback',
    'popUnanswered',
    'publishFailed',
    'queueUnread',
    'receiveFailed',
    'relayFailed',
    'remoteLoopback',
    'replay',
    'repliesBlocked',
    'requeueFailed',
    'slotsBusy',
    'subscriptionInterrupted',
    'sweepRejected',
    'unknownKey',
    'unsigned',
    'untrustedHeartbeat',
]);

const LOG_CODES = /** @type {const} */ ([
    ...NATIVE_LOG_CODES,
    'callTimeoutUnknown',
    'circuitClose',
    'circuitOpen',
    'clusterFailed',
    'dbIgnored',
    'decodeFailed',
    'destroyTimeout',
    'eventHandlerFailed',
    'finishedAfterDestroy',
    'handlerFailed',
    'lateCallsSkipped',
    'lengthUnknown',
    'lookupFailed',
    'managerUnused',
    'queueFailed',
    'readyBeforeStart',
    'sendFailed',
    'settingIgnored',
    'severalFleets',
    'signalIgnored',
    'signaturesOff',
    'tlsLoadFailed',
    'unsendableReply',
]);

const ERROR_CODES = /** @type {const} */ ([
    'ABORT_ERR',
    'ERR_DEAD_LETTER',
    'ERR_DISABLE_CLUSTER_MANAGER',
    'ERR_IMQ_AT_LEAST_ONCE',
    'ERR_IMQ_CONCURRENCY',
    'ERR_MESSAGE_TOO_LARGE',
    'ERR_NATIVE_BINDING',
    'ERR_NO_BROKER',
    'ERR_NO_REDIS_SERVER',
    'ERR_OUTCOME_UNKNOWN',
    'ERR_REDIS_CLUSTER',
    'ERR_REGISTER',
    'ERR_UNSENDABLE_REPLY',
    'ERR_UNSUPPORTED_CORE',
]);

/** @typedef {(typeof LOG_CODES)[number]} LogCode */
/** @typedef {(typeof ERROR_CODES)[number]} ErrorCode */

/**
 * Sets `error.code` and returns the error.
 *
 * @template {object} T
 * @template {ErrorCode} Code
 * @param {T} error
 * @param {Code} code
 */
function withErrorCode(error, code) {
    return Object.assign(error, { code });
}

module.exports = { ERROR_CODES, LOG_CODES, NATIVE_LOG_CODES, withErrorCode };
