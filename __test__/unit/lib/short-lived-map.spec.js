'use strict';

const { ShortLivedMap } = require('../../../lib/util/short-lived-map.js');

it.each([
    ['Map', ['a', 'b', 'c'], () => new Map()],
    ['WeakMap', [{}, {}, {}], () => new WeakMap()],
])('behaves like a %s after any five changes', (_, keys, create) => {
    const choices = 2 * keys.length;
    const asked = [...keys, undefined];

    for (let sequence = 0; sequence < choices ** 5; sequence += 1) {
        const [map, model] = [new ShortLivedMap(create()), new Map()];

        for (const digit of sequence.toString(choices).padStart(5, '0')) {
            const [key, value] = [keys[digit % keys.length], {}];

            for (const target of [map, model]) {
                target[digit < keys.length ? 'set' : 'delete'](key, value);
            }
        }
        expect(asked.filter(key => map.get(key) !== model.get(key))).toEqual([]);
    }
});
