'use strict';

const { createHash } = require('node:crypto');

const silentLogger = { log() {}, info() {}, warn() {}, error() {} };

/** Returns a pseudorandom number between 0 and 1. The same name always gives the same number. */
const chance = name => (createHash('sha1').update(name).digest().readUInt32BE() + 0.5) / 2 ** 32;

/** Calls `action` with each index below `count`, and returns the results. */
const times = (count, action) => Array.from({ length: count }, (_, index) => action(index));

const sum = numbers => numbers.reduce((total, number) => total + number, 0);

function median(values) {
    const sorted = [...values].sort((a, b) => a - b);
    const middle = sorted.length >> 1;

    return sorted.length % 2 === 1 ? sorted[middle] : (sorted[middle - 1] + sorted[middle]) / 2;
}

module.exports = { chance, median, silentLogger, sum, times };
