// @ts-check
'use strict';

// Encodes and decodes packets. A *packet* is a message as Redis stores it: JSON, which may be
// compressed. See "Messages in Redis" in docs/protocol.md.

const { isUtf8 } = require('node:buffer');
const zlib = require('node:zlib');

const { loadBinding } = require('../native/load.js');
const { oneLine } = require('../util/logger.js');
const { withErrorCode } = require('../util/codes.js');

/**
 * The default of the option `maxMessageBytes`. Decoding needs up to four times the size of a
 * message.
 */
const MAX_MESSAGE_BYTES = 32 * 1024 * 1024;

/**
 * @typedef {object} Envelope
 * @property {string} id
 * @property {unknown} message
 * @property {string} from - the name of the sending queue
 * @property {number} [sentAt] - in ms since 1970. Only an rpc request with a deadline has this field
 * @property {number} [timeout] - the `callTimeout` of that request, in ms
 */

/**
 * Makes the packet of a message, compressed if the options of the queue ask for that.
 *
 * @param {Envelope} envelope
 * @param {import('../native/types.js').QueueOptions} options
 * @param {number} [maxBytes] - the limit for the packet, and for its JSON
 * @throws {Error} if JSON cannot hold the message, or the message is too large
 */
function encode(envelope, options, maxBytes = MAX_MESSAGE_BYTES) {
    const json = checkSize(JSON.stringify(envelope), maxBytes);
    const packet = compress(json, options);

    // Compressed noise is larger than its JSON.
    return packet === json ? json : checkSize(packet, maxBytes);
}

/**
 * Returns a text, unless that text is too large for a reader with the same limit.
 *
 * @type {(text: string, maxBytes: number) => string}
 * @throws {RangeError} with the code `ERR_MESSAGE_TOO_LARGE`
 */
function checkSize(text, maxBytes) {
    // A UTF-16 unit takes at most three bytes in Redis, so most texts need no count.
    const bytes = 3 * text.length > maxBytes ? Buffer.byteLength(text) : 0;

    if (bytes > maxBytes) {
        const problem = `the message is ${bytes} bytes, but "maxMessageBytes" is ${maxBytes}`;

        throw withErrorCode(new RangeError(problem), 'ERR_MESSAGE_TOO_LARGE');
    }
    return text;
}

/** @type {(json: string, options: import('../native/types.js').QueueOptions) => string} */
function compress(json, { compressAbove = 0, useGzip }) {
    if (useGzip) {
        return zlib.gzipSync(json).toString('latin1');
    }
    // Node.js has zstd from version 22.15. Older versions send plain JSON, which each reader
    // accepts.
    if (compressAbove > 0 && json.length > compressAbove && zlib.zstdCompressSync) {
        return `Z${zlib.zstdCompressSync(json).toString('base64')}`;
    }
    return json;
}

/**
 * Reads a packet in any of its formats.
 *
 * @param {string} packet
 * @param {number} [maxBytes] - the size to which a compressed packet may expand
 * @returns {Envelope}
 * @throws {Error} if the packet is malformed, or expands to more than `maxBytes`
 */
function decode(packet, maxBytes = MAX_MESSAGE_BYTES) {
    // The transport skips a message that is too large, and passes an empty packet in its place.
    if (packet === '') {
        throw new RangeError('the packet is larger than "maxMessageBytes", or is empty');
    }
    const envelope = parseJson(decompress(packet, maxBytes));

    if (typeof envelope !== 'object' || envelope === null) {
        throw new TypeError('the packet is not a JSON object');
    }
    return envelope;
}

/** Like `JSON.parse`, whose errors quote the input. This makes them safe to log. */
function parseJson(/** @type {string} */ text) {
    try {
        return JSON.parse(text);
    } catch (/** @type {any} */ error) {
        // oxlint-disable-next-line preserve-caught-error -- a logger would print the cause too
        throw new SyntaxError(oneLine(error.message));
    }
}

/**
 * The first character tells the format: the first byte of gzip, `Z` for zstd, or else plain JSON.
 *
 * @type {(packet: string, maxBytes: number) => string}
 */
function decompress(packet, maxBytes) {
    switch (packet[0]) {
        case '\x1f':
            return gunzip(Buffer.from(packet, 'latin1'), maxBytes);
        case 'Z':
            return loadBinding().decompressZstd(Buffer.from(packet.slice(1), 'base64'), maxBytes);
        default:
            return packet;
    }
}

/** @type {(bytes: Buffer, maxBytes: number) => string} */
function gunzip(bytes, maxBytes) {
    try {
        const content = zlib.gunzipSync(bytes, { maxOutputLength: maxBytes });

        if (!isUtf8(content)) {
            throw new TypeError('its content is not a string');
        }
        return content.toString();
    } catch (/** @type {any} */ error) {
        throw error.code === 'ERR_BUFFER_TOO_LARGE'
            ? new RangeError(`it expands to more than "maxMessageBytes" (${maxBytes})`)
            : error;
    }
}

/** Whether an rpc client gets its replies from the queue with this name or key. */
function isReplyQueue(/** @type {string} */ name) {
    return /-\d+:client$/.test(name);
}

module.exports = { MAX_MESSAGE_BYTES, checkSize, decode, encode, isReplyQueue, parseJson };
