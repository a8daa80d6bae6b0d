'use strict';

// The `concurrency` option: one limit for every queue, or limits by queue name.

const validate = require('../util/validate.js');
const { after } = require('../util/time.js');

/** @typedef {import('../../index.js').RustUDPClusterManagerOptions['concurrency']} Given */
/** @typedef {{ concurrency: number | Map<string, number | undefined> | undefined }} Limits */

/** How long after its first queue a process has usually created the rest. */
const UNUSED_AFTER_MS = 5000;

const EXPECTED = 'an integer, or a plain object such as { Mail: 10 }';

const checkLimit = validate.integer(1, 1_000_000);

/** @type {import('../util/validate.js').Check} */
function checkConcurrency(value, label) {
    if (typeof value === 'number') {
        checkLimit(value, label);
        return;
    }
    if (!validate.isObject(value)) {
        throw new TypeError(validate.mismatch(label, EXPECTED, value));
    }
    for (const [queue, limit] of Object.entries(value)) {
        if (limit !== undefined) {
            checkLimit(limit, `${label}.${queue}`);
        }
    }
}

/** @type {(given: Given) => Limits['concurrency']} */
function copyConcurrency(given) {
    return typeof given === 'object' ? new Map(Object.entries(given)) : given;
}

/** @type {(settings: Limits, queue: string) => number | undefined} */
function concurrencyOf({ concurrency }, queue) {
    return typeof concurrency === 'object' ? concurrency.get(queue) : concurrency;
}

/** Warns about limits whose names match no queue, since a typo leaves a queue without its limit. */
class UnusedLimits {
    /** @type {(() => void) | undefined} */
    #cancel;
    #logger;
    /** The names that no queue has had, and that we haven't warned about. @type {Set<string>} */
    #names;

    /**
     * @param {Limits} settings
     * @param {import('../util/logger.js').ThrottledLogger} logger
     */
    constructor({ concurrency }, logger) {
        this.#logger = logger;
        this.#names = new Set(typeof concurrency === 'object' ? concurrency.keys() : []);
    }

    onQueue(/** @type {string} */ name) {
        this.#names.delete(name);
        if (this.#names.size > 0) {
            this.#cancel ??= after(UNUSED_AFTER_MS, () => this.#warn());
        }
    }

    cancel() {
        this.#cancel?.();
        this.#cancel = undefined;
    }

    #warn() {
        for (const name of this.#names) {
            const line =
                `option "concurrency" has a limit for "${name}", but no queue has that name so ` +
                "far. Use a queue's name without its prefix, or a service's name";

            this.#logger.write('warn', 'settingIgnored', line);
        }
        this.#names.clear();
    }
}

module.exports = { UnusedLimits, checkConcurrency, concurrencyOf, copyConcurrency };
