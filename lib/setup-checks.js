'use strict';

// Catches setup mistakes that only become apparent once a manager is running.

const { findMisplacedOptions } = require('./options.js');
const { oldCoreAdvice } = require('./util/old-core.js');
const { after } = require('./util/time.js');

/** @import { ThrottledLogger } from './util/logger.js' */
/** @import { Settings } from './options.js' */

/**
 * How long to wait for a queue before warning that the manager is unused. Services usually create
 * their queue right after the manager, so by then the user has probably forgotten to pass it in.
 */
const UNUSED_AFTER_MS = 5000;
const UNUSED_ADVICE =
    'Pass it as `clusterManagers: [manager]`. If you did, run `npm ls @imqueue/core`:' +
    ' core 1.x ignores this option, so override it with 2.0.26 or newer.' +
    ' @imqueue/job has no such option: call setDefaultManager() from' +
    " imqueue-udp-cluster/default-manager in a setup.js, add `import './setup.js'` to every module" +
    ' that creates a queue, remove the `cluster` option, and keep job and core out of any bundle.' +
    ' If the manager only watches the fleet, set `passive: true`';

/** How long `ready()` waits for a queue to start before warning that none has. */
const UNSTARTED_AFTER_MS = 5000;
const UNSTARTED_WARNING =
    'ready() is still waiting because no queue has been started.' +
    ' Call start() on your service or client first';

const UNSIGNED_ADVICE =
    'Any host on this segment or your private network can pose as a broker, get your Redis' +
    ' password and run code in rpc clients. Set IMQ_FLEET_KEY_FILE before you create the manager';

/**
 * Schedules a warning that no queue is using the manager.
 *
 * A manager that doesn't listen for heartbeats only gets the immediate check. It holds nothing open,
 * so tests have no reason to destroy it, and Jest fails a run that logs after a test has ended.
 *
 * @param {() => boolean} isUnused - whether the manager is running without any clusters
 * @param {Settings} settings
 * @param {ThrottledLogger} logger
 * @returns {() => void} a function that cancels the warning
 */
function warnIfUnused(isUnused, { listens }, logger) {
    // On core 1.x, the service may crash before the timer fires, so check for it right away.
    Promise.resolve().then(() => {
        const advice = isUnused() && oldCoreAdvice();

        if (advice) {
            warnUnused(logger, advice);
        }
    });
    return listens ? after(UNUSED_AFTER_MS, () => warnUnused(logger)) : () => {};
}

function warnUnused(/** @type {ThrottledLogger} */ logger, advice = UNUSED_ADVICE) {
    logger.once('warn', 'managerUnused', `no queue is using this manager. ${advice}`);
}

/**
 * Schedules a warning that `ready()` was called before `start()`, where awaiting it never ends.
 *
 * @param {() => boolean} isUnstarted - whether none of the manager's queues has been started
 * @param {ThrottledLogger} logger
 * @returns {() => void} a function that cancels the warning
 */
function warnIfUnstarted(isUnstarted, logger) {
    return after(UNSTARTED_AFTER_MS, () => {
        if (isUnstarted()) {
            logger.once('warn', 'readyBeforeStart', UNSTARTED_WARNING);
        }
    });
}

/**
 * Warns about a broker on another host if the user hasn't set up signatures or opted out of them.
 *
 * @param {string} endpoint
 * @param {import('./discovery/index.js').Discovery | undefined} discovery
 * @param {Settings} settings
 * @param {ThrottledLogger} logger
 */
function warnIfUnsigned(endpoint, discovery, { isUnsignedByDefault, passive }, logger) {
    if (isUnsignedByDefault && !passive && discovery?.isRemoteAndUnlisted(endpoint)) {
        logger.onceInProcess(
            'warn',
            'signaturesOff',
            `using ${endpoint} without verifying its heartbeats. ${UNSIGNED_ADVICE}`,
        );
    }
}

/**
 * Warns if a broker that has just joined or restarted is from another fleet than the rest.
 *
 * @param {string} endpoint
 * @param {import('./discovery/index.js').Discovery | undefined} discovery
 * @param {Settings} settings
 * @param {ThrottledLogger} logger
 */
function warnIfSeveralFleets(endpoint, discovery, { names, passive }, logger) {
    const known = discovery?.heartbeats?.known;
    const broker = known?.get(endpoint);
    // Until we've warned, all the others have the same name, so any one of them will do.
    const [first, second] = known?.values() ?? [];
    const other = first === broker ? second : first;

    if (names.length === 0 && !passive && broker && other && broker.name !== other.name) {
        logger.once(
            'warn',
            'severalFleets',
            `using brokers of two fleets: ${other.endpoint} (${other.name}) and ${endpoint} ` +
                `(${broker.name}). Set the "name" option to the fleets that you mean to use`,
        );
    }
}

/**
 * Warns about manager options that were passed to a queue instead.
 *
 * @param {{ name: string, options: Record<string, any> }} imq
 * @param {Settings} settings
 * @param {ThrottledLogger} logger
 * @throws {TypeError} if ignoring one would leave heartbeats unverified
 */
function checkMisplacedOptions({ name, options }, settings, logger) {
    for (const option of findMisplacedOptions(options)) {
        const advice = 'it belongs in the options of RustUDPClusterManager or clusterOptions()';
        const asksForSignatures =
            option === 'keyFile' || (option === 'signatures' && options[option] !== 'off');

        if (asksForSignatures && settings.listens && settings.isUnsignedByDefault) {
            throw new TypeError(`option "${option}" of ${name} would be ignored; ${advice}`);
        }
        logger.once(
            'warn',
            'settingIgnored',
            `option "${option}" of ${name} is ignored; ${advice}`,
            option,
        );
    }
}

module.exports = {
    checkMisplacedOptions,
    warnIfSeveralFleets,
    warnIfUnsigned,
    warnIfUnstarted,
    warnIfUnused,
    warnUnused,
};
