'use strict';

const { execFileSync } = require('node:child_process');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

/**
 * Controls the wall clock of any process started with its `env`, without touching the system clock.
 * Requires Linux and `cc`, which Rust already needs for linking.
 */
class WallClock {
    #directory = mkdtempSync(join(tmpdir(), 'imqueue-udp-clock-'));
    #offset = join(this.#directory, 'offset');

    constructor() {
        const library = join(this.#directory, 'wall-clock.so');

        writeFileSync(this.#offset, Buffer.alloc(8));
        execFileSync('cc', [
            '-shared',
            '-fPIC',
            '-o',
            library,
            join(__dirname, './fixtures/wall-clock.c'),
        ]);
        this.env = { IMQ_TEST_CLOCK: this.#offset, LD_PRELOAD: library };
    }

    /** Sets the clock's offset from the system clock, in seconds. */
    step(seconds) {
        const bytes = Buffer.alloc(8);
        bytes.writeBigInt64LE(BigInt(seconds));
        // Overwrite the file in place, since running processes have it mapped.
        writeFileSync(this.#offset, bytes, { flag: 'r+' });
    }

    close() {
        rmSync(this.#directory, { recursive: true, force: true });
    }
}

exports.WallClock = WallClock;
