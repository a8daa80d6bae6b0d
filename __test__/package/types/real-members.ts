// The declaration files are written by hand. `npm run lint` compiles this file, and fails if one of
// them declares a member that the real class lacks. The error names that member.

import type * as declared from '../../../index.js';
import type { createExports } from '../../../lib/exports.js';
import type * as realProbes from '../../../lib/probes/index.js';
import type * as declaredProbes from '../../../lib/probes/types.js';
import type { LocalBroker } from '../../../lib/testing/broker.js';
import type * as realTesting from '../../../lib/testing/index.js';
import type * as declaredTesting from '../../../lib/testing/types.js';

type Exports = ReturnType<typeof createExports>;
type Manager = Exports['RustUDPClusterManager'];
type Announcer = Exports['Announcer'];
type Fleet = Awaited<ReturnType<typeof realTesting.startFleet>>;

/** Compiles only if `Real` has a member for each of these names. */
type HasAll<Real, Names extends keyof Real> = Names;

export type Checks = [
    HasAll<InstanceType<Manager>, keyof declared.RustUDPClusterManager>,
    HasAll<Manager, keyof typeof declared.RustUDPClusterManager>,
    HasAll<InstanceType<Announcer>, keyof declared.Announcer>,
    HasAll<Announcer, keyof typeof declared.Announcer>,
    HasAll<typeof realProbes, keyof typeof declaredProbes>,
    HasAll<typeof realTesting, keyof typeof declaredTesting>,
    HasAll<Fleet, keyof declaredTesting.Fleet>,
    HasAll<LocalBroker, keyof declaredTesting.TestBroker>,
];
