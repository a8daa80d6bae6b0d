'use strict';

const { onLinux } = require('../../helpers/skip-if.js');
const { Soak } = require('./soak.js');
const { judgeVitals } = require('./vitals.js');

/** For a longer test: `npm run soak -- --minutes 30`. */
const SECONDS = Number(process.env.SOAK_SECONDS ?? 10);

/** Always the same, so that the result does not depend on chance. */
const SEED = Number(process.env.SOAK_SEED ?? 2026);

/** The start and the last deadline take half a minute on a slow machine. */
const LIMIT_MS = SECONDS * 1000 + 60_000;

const itOnLinux = onLinux('only Linux hands each broadcast to every socket on its port', it);

describe('a fleet that changes all the time', () => {
    let soak;

    afterEach(() => soak?.close());

    itOnLinux(
        `should be known to every manager (seed ${SEED})`,
        async () => {
            soak = new Soak({
                seconds: SECONDS,
                seed: SEED,
                brokers: 50,
                real: 5,
                rate: 100,
                correction: 2000,
                // Other tests keep the machine busy meanwhile.
                slack: 1000,
            });
            const { calls, checked, counts, faults, vitals } = await soak.run();

            expect([...faults, ...judgeVitals(vitals, SECONDS / 60)]).toEqual([]);
            // The fleet did change, and calls were made.
            expect(checked).toBeGreaterThan(SECONDS);
            expect(calls.answered).toBeGreaterThan(SECONDS * 10);
            expect(counts.join).toBeGreaterThan(50);
            expect(counts.leave).toBeGreaterThan(0);
            expect(counts.crash).toBeGreaterThan(0);
        },
        LIMIT_MS,
    );
});
