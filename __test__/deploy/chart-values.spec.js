'use strict';

// values.yaml, its schema and the tables of the chart's README must name the same values.

const { readFileSync } = require('node:fs');
const { join } = require('node:path');
const { parse } = require('yaml');

const { ROOT } = require('../helpers/run-node.js');

const read = name => readFileSync(join(ROOT, 'deploy/helm/imqueue-fleet', name), 'utf8');

/** Helm passes these to a chart that is part of another chart. */
const FROM_PARENT_CHART = ['enabled', 'global'];

const schema = JSON.parse(read('values.schema.json'));

/** The names of all values of a schema, such as `redis.image`. A free form, as of `affinity`, is one value. */
function namesIn({ properties }, prefix = '') {
    return Object.entries(properties).flatMap(([key, child]) =>
        child.properties ? namesIn(child, `${prefix}${key}.`) : prefix + key,
    );
}

/** Pairs of a name and its default. The schema tells a group of values from a free form. */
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

it('has each value in the schema, and no others', () => {
    expect(namesIn(schema).sort()).toEqual([...names, ...FROM_PARENT_CHART].sort());
});

it('has each value in the README, and no others', () => {
    expect(rows.map(({ name }) => name).sort()).toEqual(names);
});

it('shows the true defaults in the README', () => {
    // The README describes a list or an object in words, unless it is empty.
    const isLong = value => typeof value === 'object' && Object.keys(value).length > 0;

    for (const { name, shown } of rows.filter(row => !isLong(defaults.get(row.name)))) {
        expect({ [name]: parse(shown.replaceAll('`', '')) }).toEqual({
            [name]: defaults.get(name),
        });
    }
});
