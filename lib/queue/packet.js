'use strict';

// Encodes and decodes packets. A *packet* is a message as stored in Redis: JSON, optionally
// compressed. See "Messages in Redis" in docs/protocol.md.

const { isUtf8 } = require('node:buffer');
const zlib = require('node:zlib');

const { loadBinding } = require('../native/load.js');
const { oneLine } = require('../util/logger.js');
const { withErrorCode } = require('../util/codes.js');

/**
 * The default and highest `maxMessageBytes`, which is Redis's own limit. Decoding a message takes up
 * to four times its size in memory.
 */
const MAX_MESSAGE_BYTES = 512 * 1024 * 1024;

/**
 * @typedef {object} Envelope
 * @property {string} id
 * @property {unknown} message
 * @property {string} from - the sending queue's name
 * @property {number} [sentAt] - in Unix milliseconds. Only set on rpc requests with a deadline
 * @property {number} [timeout] - how long the request's caller waits, in ms
 */

/**
 * Encodes a message as a packet, compressing it if the queue's options say so.
 *
 * @param {Envelope} envelope
 * @param {import('../native/types.js').QueueOptions} options
 * @param {number} [maxBytes] - the size limit, both before and after compression
 * @throws {Error} if the message is too large or can't be serialized as JSON
 */
function encode(envelope, options, maxBytes = MAX_MESSAGE_BYTES) {
    const json = checkSize(JSON.stringify(envelope), maxBytes);
    const packet = compress(json, options);

    // Compression can make random data larger, so check again.
    return packet === json ? json : checkSize(packet, maxBytes);
}

/**
 * Returns the string unchanged, or throws if a reader with the same limit would reject it.
 *
 * @type {(text: string, maxBytes: number) => string}
 * @throws {RangeError} with code `ERR_MESSAGE_TOO_LARGE`
 */
function checkSize(text, maxBytes) {
    // A UTF-16 code unit takes at most three bytes in UTF-8, so we rarely need to count.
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
    if (compressAbove > 0 && json.length > compressAbove) {
        return `Z${zlib.zstdCompressSync(json).toString('base64')}`;
    }
    return json;
}

/**
 * Decodes a packet in any supported format.
 *
 * @param {string} packet
 * @param {number} [maxBytes] - the size limit after decompression
 * @returns {Envelope}
 * @throws {Error} if the packet is malformed, or expands to more than `maxBytes`
 */
function decode(packet, maxBytes = MAX_MESSAGE_BYTES) {
    // The transport replaces an oversized message with an empty packet.
    if (packet === '') {
        throw new RangeError('the packet is empty or larger than "maxMessageBytes"');
    }
    const envelope = parseJson(decompress(packet, maxBytes));

    if (typeof envelope !== 'object' || envelope === null) {
        throw new TypeError('the packet is not a JSON object');
    }
    return envelope;
}

/** Like `JSON.parse`, but sanitizes its errors for logging, since they quote the input. */
function parseJson(/** @type {string} */ text) {
    try {
        return JSON.parse(text);
    } catch (/** @type {any} */ error) {
        // oxlint-disable-next-line preserve-caught-error -- a logger would print the cause too
        throw new SyntaxError(oneLine(error.message));
    }
}

/**
 * Detects the format from the first character: gzip's magic byte, `Z` for zstd, or anything else
 * for plain JSON.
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
            throw new TypeError('the decompressed packet is not valid UTF-8');
        }
        return content.toString();
    } catch (/** @type {any} */ error) {
        throw error.code === 'ERR_BUFFER_TOO_LARGE'
            ? new RangeError(`the packet expands to more than "maxMessageBytes" (${maxBytes})`)
            : error;
    }
}

/** Whether a queue name or key belongs to an rpc client's reply queue. */
function isReplyQueue(/** @type {string} */ name) {
    return /-\d+:client$/.test(name);
}

/** Whether a queue name or key belongs to another queue's dead letters. */
function isDeadLetterQueue(/** @type {string} */ name) {
    return name.endsWith(':dead-letters');
}

module.exports = {
    MAX_MESSAGE_BYTES,
    checkSize,
    decode,
    encode,
    isDeadLetterQueue,
    isReplyQueue,
    parseJson,
};
