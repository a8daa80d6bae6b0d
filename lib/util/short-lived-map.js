'use strict';

/**
 * A map for entries that are often deleted before the next one is added, as a quick handler's are.
 * Those never reach the real map, which would hash them and reallocate its table.
 *
 * @template Key
 * @template {object} Value
 */
class ShortLivedMap {
    /** @type {Key | undefined} */
    #newestKey;
    /** @type {Value | undefined} */
    #newestValue;
    #older;

    /** @param {Map<Key, Value> | WeakMap<any, Value>} [older] - holds all but the newest entry */
    constructor(older = new Map()) {
        this.#older = older;
    }

    get(/** @type {Key} */ key) {
        return key === this.#newestKey ? this.#newestValue : this.#older.get(key);
    }

    /** @type {(key: Key, value: Value) => void} */
    set(key, value) {
        if (this.#newestValue) {
            this.#older.set(/** @type {Key} */ (this.#newestKey), this.#newestValue);
        }
        this.#newestKey = key;
        this.#newestValue = value;
    }

    delete(/** @type {Key} */ key) {
        if (key === this.#newestKey) {
            this.#newestKey = undefined;
            this.#newestValue = undefined;
        }
        this.#older.delete(key);
    }
}

exports.ShortLivedMap = ShortLivedMap;
