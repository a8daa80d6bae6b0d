// @ts-check
'use strict';

// A packet is a message as Redis has it: see "Messages in Redis" in docs/protocol.md.

const zlib = require('node:zlib');

const { loadBinding } = require('./native/load.js');

/** The default of the option `maxMessageBytes`. To decode a message takes up to four times its size. */
const MAX_MESSAGE_BYTES = 32 * 1024 * 1024;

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
    const envelope = JSON.parse(decompress(packet, maxBytes));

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

/** @type {(bytes: Buffer, maxBytes: number) => string} */
function gunzip(bytes, maxBytes) {
    try {
        return zlib.gunzipSync(bytes, { maxOutputLength: maxBytes }).toString();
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
