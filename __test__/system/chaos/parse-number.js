'use strict';

const { program } = require('commander');

/** Parses a command-line argument as a positive integer, or exits with an error. */
function parseNumber(text) {
    return /^[1-9]\d*$/.test(text)
        ? Number(text)
        : program.error(`expected a positive integer, but got "${text}"`);
}

exports.parseNumber = parseNumber;
