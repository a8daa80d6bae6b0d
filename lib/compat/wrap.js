// @ts-check
'use strict';

/** @typedef {(...args: any[]) => any} Method */

/**
 * Wraps a method of one object. Other objects of its class stay as they are.
 *
 * @param {any} object
 * @param {string} name
 * @param {(original: Method) => Method} makeWrapper - gets the original, bound to the object
 */
function wrap(object, name, makeWrapper) {
    const value = makeWrapper(object[name].bind(object));

    Object.defineProperty(object, name, { configurable: true, value, writable: true });
}

/** @type {WeakMap<object, Set<string>>} */
const wrapped = new WeakMap();

/**
 * Wraps a method for all objects of a class. Only the first call for a method has an effect.
 *
 * @param {object} instance - any object of the class
 * @param {string} name
 * @param {(self: any, original: Method, args: unknown[]) => any} wrapper - gets the original, bound to `self`
 */
function wrapClass(instance, name, wrapper) {
    const prototype = Object.getPrototypeOf(instance);
    const names = wrapped.get(prototype) ?? new Set();
    const original = prototype[name];

    if (!names.has(name)) {
        wrapped.set(prototype, names.add(name));
        prototype[name] = function (/** @type {unknown[]} */ ...args) {
            return wrapper(this, original.bind(this), args);
        };
    }
}

module.exports = { wrap, wrapClass };
