'use strict';

// A manager reads most of its environment variables once, when it's created. If the program loads
// its `.env` file after that, the queues still get the password, but the manager keeps its defaults.

const { hasList } = require('./cluster-options.js');
const { VARIABLES, readSignatures, rejectMisspelledVariables } = require('./options.js');

/** @import { GivenOptions, Settings, Variables } from './options.js' */

/** From weakest to strongest. */
const SIGNATURE_MODES = ['off', 'warn', 'require'];

/** These choose the brokers, and whether to listen for more. Only `clusterOptions()` reads them. */
const BROKER_VARIABLES = ['DISABLE_CLUSTER_MANAGER', 'REDIS_CLUSTER'];

const ADVICE = 'Load your .env file before you create the manager';

/**
 * Remembers the variables that a new manager has read.
 *
 * @param {GivenOptions} given - the manager's options
 * @param {Settings} settings
 * @param {() => Variables} readEnv
 * @returns {(logger: import('./util/logger.js').ThrottledLogger) => void} a function that checks
 *     whether any have been set since. It throws a `RangeError` if one came too late to turn on
 *     signatures or choose the brokers, and otherwise logs a warning
 */
function watchVariables(given, settings, readEnv) {
    const options = { ...given };
    /** The variables that the manager depends on, because no option takes precedence. */
    const names = Object.entries({
        IMQ_AT_LEAST_ONCE: options.atLeastOnce,
        IMQ_CONCURRENCY: options.concurrency,
        IMQ_SEND_INIT_TIMEOUT: options.routing?.sendTimeout,
        ...(settings.listens && {
            IMQ_FLEET_KEY_FILE: options.keyFile,
            IMQ_FLEET_SIGNATURES: options.signatures,
        }),
    }).flatMap(([name, option]) => (option === undefined ? name : []));
    const read = (env = readEnv()) =>
        new Map([
            ...names.map(name => /** @type {const} */ ([name, env[name]])),
            ...BROKER_VARIABLES.map(
                name => /** @type {const} */ ([name, options[VARIABLES]?.[name]]),
            ),
        ]);
    const original = read();
    const usesList = () => hasList(options[VARIABLES] ?? {});
    const hadList = usesList();

    return logger => {
        const env = readEnv();

        rejectMisspelledVariables({ IMQ_FLEET_KEY_FILE: options.keyFile, ...env });
        for (const [name, value] of read(env)) {
            if (!value || value === original.get(name)) {
                continue;
            }
            // A secret store can refresh a variable in a service that's been running for days.
            const isRefresh =
                BROKER_VARIABLES.includes(name) && Boolean(original.get(name)?.trim());
            const line = isRefresh
                ? `${name} has changed, but the manager keeps the value that it was created with`
                : `${name} was set after the manager was created, so it has no effect. ${ADVICE}`;
            const isUnsafe = name.startsWith('IMQ_FLEET_')
                ? strengthOf(readSignatures(options, env)) > strengthOf(settings)
                : BROKER_VARIABLES.includes(name) && !isRefresh && (hadList || usesList());

            if (isUnsafe) {
                throw new RangeError(line);
            }
            logger.once('warn', 'settingIgnored', line, name);
        }
    };
}

function strengthOf(/** @type {Pick<Settings, 'signatures'>} */ { signatures }) {
    return SIGNATURE_MODES.indexOf(signatures);
}

exports.watchVariables = watchVariables;
