// The declaration files are written by hand, so `npm run lint` compiles this file to check that the
// implementation matches them. The counters that Rust passes by name are invisible to the compiler,
// and are covered by __test__/redis/stats.spec.js.

import type * as declared from '../../../../index.js';
import type { createExports } from '../../../../lib/exports.js';
import type { ManagerEvents } from '../../../../lib/manager.js';
import type * as realProbes from '../../../../lib/probes/index.js';
import type * as declaredProbes from '../../../../lib/probes/types.js';
import type { LocalBroker } from '../../../../lib/testing/broker.js';
import type * as realTesting from '../../../../lib/testing/index.js';
import type * as declaredTesting from '../../../../lib/testing/types.js';

type Exports = ReturnType<typeof createExports>;
type Manager = InstanceType<Exports['RustUDPClusterManager']>;
type Announcer = InstanceType<Exports['Announcer']>;
type Fleet = Awaited<ReturnType<typeof realTesting.startFleet>>;

/** Compiles only if `Source` is assignable to `Target`. */
type Assignable<Source extends Target, Target> = Source;

/**
 * Turns methods into function properties. TypeScript checks a method's parameters bivariantly, so
 * it would otherwise accept a declaration that allows more than the implementation does.
 *
 * A method that returns `this` is expected to return `Self`, the implementing class.
 */
type Strict<T, Self = never> = {
    [Name in keyof T]: T[Name] extends (...args: infer Args) => infer Result
        ? (...args: Args) => Result extends T ? Self : Result
        : T[Name];
};

/** The dotted path to every property. Comparing these also catches optional ones. */
type Paths<T> = T extends readonly (infer Item)[]
    ? Paths<Item>
    : T extends object
      ? { [Key in keyof T & string]-?: Key | `${Key}.${Paths<T[Key]>}` }[keyof T & string]
      : never;

/** Compiles only if `Difference` is empty. Otherwise, the error lists what differs. */
type None<Difference extends never> = Difference;
type Mismatched<A, B> = Exclude<Paths<A>, Paths<B>> | Exclude<Paths<B>, Paths<A>>;

/** `EventEmitter`'s own methods are generic, so we compare the event maps instead. */
type DeclaredManager = Omit<declared.RustUDPClusterManager, keyof NodeJS.EventEmitter>;
type DeclaredEvents = declared.RustUDPClusterManagerEvents;

export type ManagerChecks = [
    Assignable<Manager, Strict<DeclaredManager, Manager>>,
    Assignable<
        ConstructorParameters<typeof declared.RustUDPClusterManager>,
        ConstructorParameters<Exports['RustUDPClusterManager']>
    >,
    None<Mismatched<ReturnType<Manager['stats']>, declared.ClusterStats>>,
    None<Mismatched<ReturnType<Manager['stats']>['queues'][string], declared.QueueStats>>,
    None<Mismatched<Manager['servers'], declared.RustUDPClusterManager['servers']>>,
    Assignable<ManagerEvents, DeclaredEvents>,
    None<Mismatched<ManagerEvents, DeclaredEvents>>,
];

export type AnnouncerChecks = [
    Assignable<Announcer, Strict<declared.Announcer, Announcer>>,
    Assignable<
        ConstructorParameters<typeof declared.Announcer>,
        ConstructorParameters<Exports['Announcer']>
    >,
];

export type ModuleChecks = [
    // index.js adds `UDPClusterManager` as an alias.
    None<Exclude<keyof typeof declared, keyof Exports | 'UDPClusterManager'>>,
    None<
        Exclude<keyof typeof declared.RustUDPClusterManager, keyof Exports['RustUDPClusterManager']>
    >,
    None<Exclude<keyof typeof declared.Announcer, keyof Exports['Announcer']>>,
    Assignable<Parameters<typeof declared.clusterOptions>, Parameters<Exports['clusterOptions']>>,
    None<
        Exclude<
            keyof ReturnType<typeof declared.clusterOptions>,
            keyof ReturnType<Exports['clusterOptions']>
        >
    >,
    Assignable<typeof realProbes, Strict<typeof declaredProbes>>,
    Assignable<typeof realTesting, Strict<typeof declaredTesting>>,
    Assignable<Fleet, Strict<declaredTesting.Fleet>>,
    Assignable<LocalBroker, Strict<declaredTesting.TestBroker>>,
];
