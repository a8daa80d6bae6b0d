'use strict';

const { oneLine } = require('../util/logger.js');
const { withErrorCode } = require('../util/codes.js');

/** @import { SendError } from '../../index.js' */

/** The length limit for the transport's errors and log lines, which can quote a broker's text. */
const MAX_LINE_LENGTH = 400;

/** The start of a `SendError`'s message, by code. */
const ERROR_PREFIXES = {
    ERR_NO_BROKER: 'no broker accepted',
    ERR_OUTCOME_UNKNOWN: 'a broker did not confirm',
};

/** @type {(code: SendError['code'], subject: string, cause: string) => SendError} */
function sendError(code, subject, cause) {
    const error = new Error(
        `${ERROR_PREFIXES[code]} ${oneLine(subject, MAX_LINE_LENGTH)}: ${oneLine(cause, MAX_LINE_LENGTH)}`,
    );

    return withErrorCode(
        Object.assign(error, { cause: new Error(oneLine(cause, MAX_LINE_LENGTH)) }),
        code,
    );
}

module.exports = { MAX_LINE_LENGTH, sendError };
