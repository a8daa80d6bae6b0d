'use strict';

// When rpc's reply can't be sent, or a handler fails without one, we send an error instead so that
// the caller doesn't wait forever. crates/transport/src/packet.rs builds one for dead letters.

const { errorText } = require('../util/error-text.js');
const { oneLine } = require('../util/logger.js');
const { withErrorCode } = require('../util/codes.js');
const { isReplyQueue } = require('./packet.js');

/** @typedef {{ from: string, method: string }} Request */

/**
 * Whether a packet is a request whose sender is waiting for the reply. The payload alone doesn't
 * tell us, since a job can carry a request too, for example to an audit queue.
 *
 * @param {{ from: string, message: any }} envelope
 */
function isCall({ from, message }) {
    return (
        typeof message?.method === 'string' &&
        typeof from === 'string' &&
        message.from === from &&
        isReplyQueue(from)
    );
}

/**
 * Builds an error reply to replace a message that can't be encoded.
 *
 * @param {string} service - the sending queue's name
 * @param {string} to - the destination queue's name
 * @param {any} message
 * @param {unknown} cause - the encoding error
 * @returns `undefined` if the message isn't an rpc reply
 */
function errorReply(service, to, message, cause) {
    if (typeof message?.to !== 'string' || !isCall({ from: to, message: message.request })) {
        return undefined;
    }
    return buildReply(service, message.to, message.request, errorText(cause));
}

/**
 * Builds an error reply for a request whose handlers failed without replying.
 *
 * @type {(service: string, id: string, request: Request) => ReturnType<typeof buildReply>}
 */
function missingReply(service, id, request) {
    const cause =
        'the service did not produce one. The method may have thrown null or undefined, or ' +
        'added a BigInt or a circular reference to an argument';

    return buildReply(service, id, request, cause);
}

/**
 * @param {string} service
 * @param {string} id - the request's packet ID
 * @param {Request} request
 * @param {string} cause
 */
function buildReply(service, id, { from, method }, cause) {
    const name = oneLine(method);
    const text = `the reply from ${service}.${name}() cannot be sent: ${cause}`;

    // Match the shape of rpc's own errors, but omit the arguments, since they may be the cause.
    return {
        to: id,
        data: null,
        error: withErrorCode(
            { message: text, stack: '', method: name, args: '' },
            'ERR_UNSENDABLE_REPLY',
        ),
        request: { from, method: name, args: [] },
    };
}

module.exports = { errorReply, isCall, missingReply };
