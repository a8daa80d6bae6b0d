// @ts-check
'use strict';

// A packet is a message as Redis has it: see "Messages in Redis" in docs/protocol.md.

const { isUtf8 } = require('node:buffer');
const zlib = require('node:zlib');

const { loadBinding } = require('./native/load.js');

/** The default of the option `maxMessageBytes`. To decode a message takes up to four times its size. */
const MAX_MESSAGE_BYTES = 32 * 1024 * 1024;

/** Real data seldom compresses better. */
const MAX_HARMLESS_RATIO = 100;

/** An element of JSON, such as `{}`, takes at least this much memory when it is parsed. */
const BYTES_OF_ELEMENT = 32;

/** @typedef {{ id: string, message: unknown, from: string }} Envelope */

/**
 * @param {Envelope} envelope
 * @param {import('./native/types.js').QueueOptions} options
 */
function encode(envelope, { compressAbove = 0, useGzip }) {
    const json = JSON.stringify(envelope);

    if (useGzip) {
        return zlib.gzipSync(json).toString('latin1');
    }
    // Node.js has zstd from version 22.15. Each reader also takes plain JSON.
    if (compressAbove > 0 && json.length > compressAbove && zlib.zstdCompressSync) {
        return `Z${zlib.zstdCompressSync(json).toString('base64')}`;
    }
    return json;
}

/**
 * @param {string} packet
 * @param {number} [maxBytes] - to which a compressed packet may expand
 * @returns {Envelope}
 * @throws {Error} if it is malformed, or expands to more
 */
function decode(packet, maxBytes = MAX_MESSAGE_BYTES) {
    const json = decompress(packet, maxBytes);

    if (json.length > MAX_HARMLESS_RATIO * packet.length) {
        checkElements(json, Math.floor(maxBytes / BYTES_OF_ELEMENT));
    }
    const envelope = JSON.parse(json);

    if (typeof envelope !== 'object' || envelope === null) {
        throw new TypeError('the packet is no JSON object');
    }
    return envelope;
}

/** @type {(packet: string, maxBytes: number) => string} */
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

/**
 * A few kB can expand to millions of empty objects, which would take gigabytes.
 *
 * @type {(json: string, maxCount: number) => void}
 */
function checkElements(json, maxCount) {
    const separators = /[,[{]/g;

    for (let count = 0; separators.test(json); count += 1) {
        if (count === maxCount) {
            throw new RangeError(
                `it expands to more than the ${maxCount} elements that "maxMessageBytes" allows`,
            );
        }
    }
}

/** @type {(bytes: Buffer, maxBytes: number) => string} */
function gunzip(bytes, maxBytes) {
    try {
        const content = zlib.gunzipSync(bytes, { maxOutputLength: maxBytes });

        if (!isUtf8(content)) {
            throw new TypeError('its content is no text');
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

module.exports = { MAX_MESSAGE_BYTES, decode, encode, isReplyQueue };
