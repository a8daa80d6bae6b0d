'use strict';

const { program } = require('commander');

/** Reads a positive integer from the command line, or exits with an error. */
function parseNumber(text) {
    return /^[1-9]\d*$/.test(text)
        ? Number(text)
        : program.error(`expected a positive integer, but got "${text}"`);
}

exports.parseNumber = parseNumber;
