'use strict';

const { createHash, createHmac } = require('node:crypto');

/**
 * Signs an announcement. This implements docs/protocol.md independently of the code under test.
 *
 * @param {string} text - the first six fields
 * @param {string} key
 * @param {number} [time] - in Unix milliseconds
 */
function sign(text, key, time = Date.now()) {
    const id = createHash('sha256').update(key).digest('hex').slice(0, 4);
    const signed = `${text}\t${id}:${time}:`;
    const mac = createHmac('sha256', key).update(signed).digest().subarray(0, 16);
    return signed + mac.toString('base64url');
}

module.exports = { sign };
