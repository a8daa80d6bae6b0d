// @ts-check
'use strict';

// A packet is a message as Redis has it: see "Messages in Redis" in docs/protocol.md.

const zlib = require('node:zlib');

const { loadBinding } = require('./native/load.js');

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
 * @returns {Envelope}
 * @throws {Error} if it is malformed
 */
function decode(packet) {
    const envelope = JSON.parse(decompress(packet));

    if (typeof envelope !== 'object' || envelope === null) {
        throw new TypeError('the packet is no JSON object');
    }
    return envelope;
}

function decompress(/** @type {string} */ packet) {
    switch (packet[0]) {
        case '\x1f':
            return zlib.gunzipSync(Buffer.from(packet, 'latin1')).toString();
        case 'Z':
            return loadBinding().decompressZstd(Buffer.from(packet.slice(1), 'base64'));
        default:
            return packet;
    }
}

/** Whether an rpc client gets its replies from the queue with this name or key. */
function isReplyQueue(/** @type {string} */ name) {
    return /-\d+:client$/.test(name);
}

module.exports = { decode, encode, isReplyQueue };
