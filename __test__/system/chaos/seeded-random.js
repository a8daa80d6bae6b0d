'use strict';

const { createHash } = require('node:crypto');

/** Creates a seeded random generator. `between` includes both bounds. */
function createRandom(seed) {
    let count = 0;
    const next = () =>
        createHash('sha256').update(`${seed} ${count++}`).digest().readUInt32BE() / 2 ** 32;
    const between = (min, max) => min + Math.floor(next() * (max - min + 1));

    return {
        between,
        chance: probability => next() < probability,
        pick: list => list[between(0, list.length - 1)],
    };
}

exports.createRandom = createRandom;
