'use strict';

// values.yaml, its schema and the tables in the chart's README must all list the same values.

const { readFileSync } = require('node:fs');
const { join } = require('node:path');
const { parse } = require('yaml');

const { ROOT } = require('../../support/repository.js');

const read = name => readFileSync(join(ROOT, 'deploy/helm/imqueue-fleet', name), 'utf8');

/** Helm passes these to subcharts. */
const FROM_PARENT_CHART = ['enabled', 'global'];

const schema = JSON.parse(read('values.schema.json'));

/**
 * Lists a schema's value names, such as `redis.image`. A free-form object like `affinity` counts as
 * one value.
 */
function namesIn({ properties }, prefix = '') {
    return Object.entries(properties).flatMap(([key, child]) =>
        child.properties ? namesIn(child, `${prefix}${key}.`) : prefix + key,
    );
}

/** Returns `[name, default]` pairs, using the schema to tell groups from free-form objects. */
function defaultsIn(values, { properties }, prefix = '') {
    return Object.entries(values).flatMap(([key, value]) =>
        properties[key]?.properties
            ? defaultsIn(value, properties[key], `${prefix}${key}.`)
            : [[prefix + key, value]],
    );
}

const defaults = new Map(defaultsIn(parse(read('values.yaml')), schema));
const names = [...defaults.keys()].sort();
const rows = [...read('README.md').matchAll(/^\| `(?<name>\S+)` \| (?<shown>.+?) \| .+ \|$/gm)].map(
    ({ groups }) => groups,
);

it('the schema lists exactly the values in values.yaml', () => {
    expect(namesIn(schema).sort()).toEqual([...names, ...FROM_PARENT_CHART].sort());
});

it('the README lists exactly the values in values.yaml', () => {
    expect(rows.map(({ name }) => name).sort()).toEqual(names);
});

it('the README shows the correct defaults', () => {
    // The README describes non-empty lists and objects in words.
    const isLong = value => typeof value === 'object' && Object.keys(value).length > 0;

    for (const { name, shown } of rows.filter(row => !isLong(defaults.get(row.name)))) {
        expect({ [name]: parse(shown.replaceAll('`', '')) }).toEqual({
            [name]: defaults.get(name),
        });
    }
});
